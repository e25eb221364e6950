//! Rolling upgrades: some servers start with an older version, and are upgraded later.
//!
//! The simulator checks that the feature level rises once all members support the new one, and not before; that no
//! server receives entries it does not support; and that none is rejected as too old without reason.

use raftmap_raft::{Entry, NodeId, Payload, Write};
use raftmap_state::live::{Body, Command};
use raftmap_state::{LEVEL, LEVEL_FIRST};

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::{Fault, Plan, Planned, Spread};
use crate::time::Time;
use crate::world::World;

/// The downtime of an upgrade.
const UPGRADE_DOWNTIME: Spread = Spread(Time::ms(10), Time::secs(3));
/// The delay before another attempt, if the server must not stop yet.
const RETRY_DELAY: Time = Time::ms(300);

impl Plan {
    /// The feature level of the version that a server starts with.
    pub(crate) fn first_level(&self, id: NodeId) -> u8 {
        let upgrades = |planned: &Planned| {
            !planned.skipped && matches!(planned.fault, Fault::Upgrade { server } if server == id)
        };
        let old_level = self.environment.versioned.map_or(LEVEL_FIRST, |usage| usage.old_level);
        if self.faults.iter().any(upgrades) { old_level } else { LEVEL }
    }
}

fn level_of(entry: &Entry) -> u8 {
    match &entry.payload {
        Payload::Command(bytes) => Command::level_of(bytes),
        Payload::Noop | Payload::Membership(_) => LEVEL_FIRST,
    }
}

/// Whether the entry raises the level. Entries that use the level follow it.
fn raises(entry: &Entry) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    Command::level_at_least(bytes) > LEVEL_FIRST
        && Command::decode(bytes.clone())
            .is_ok_and(|decoded| matches!(decoded.command.body, Body::RaiseLevel(_)))
}

impl World {
    /// Upgrades a server, and restarts it if it is running.
    pub(crate) fn upgrade(&mut self, id: NodeId) -> Checked {
        if self.servers[&id].is_up() && !self.budget.may_stop(id) {
            self.schedule(RETRY_DELAY, SimEvent::Upgrade(id));
            return Ok(());
        }
        self.count("upgrades");
        self.server(id).level = LEVEL;
        if self.servers[&id].is_up() {
            self.stop_server(id, false, false);
            let delay = UPGRADE_DOWNTIME.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Start(id));
        }
        Ok(())
    }

    /// Checks that a server supports the entries it receives.
    pub(crate) fn check_level(&mut self, id: NodeId, write: &Write) -> Checked {
        let level = self.servers[&id].level;
        for entry in &write.entries {
            let needed = level_of(entry);
            if needed > level {
                return broken!(
                    "server {id} understands level {level}, but receives entry {} of level {needed}",
                    entry.index
                );
            }
            if raises(entry) {
                self.check_raise(id, entry, write)?;
            }
            self.level_proposed = self.level_proposed.max(needed);
        }
        Ok(())
    }

    /// Checks that a leader raises the level only if all members before this entry support it. A new cluster starts at
    /// the level of its initial members, even if another server has been added by then.
    fn check_raise(&self, id: NodeId, raise: &Entry, write: &Write) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let later = write.entries.iter().filter(|entry| entry.index > raise.index);
        let members_change_later =
            later.into_iter().any(|entry| matches!(entry.payload, Payload::Membership(_)));
        if running.replica.leader() != Some(id) || members_change_later {
            return Ok(());
        }
        let mut members = running.replica.status().membership.all();
        if let Some(founders) = self.founders.as_ref().filter(|founders| founders.level == level_of(raise)) {
            members.retain(|member| founders.incarnations.contains_key(member));
        }
        match members.into_iter().find(|member| self.servers[member].level < level_of(raise)) {
            Some(member) => {
                broken!("server {id} raises the level, but server {member}, a member, does not understand it")
            }
            None => Ok(()),
        }
    }

    /// Whether a server may be rejected as too old: some log has an entry of a level that it does not support. Also
    /// true for any server that is down, since the rejection may concern the version that it ran before an upgrade.
    pub(crate) fn is_too_old(&self, id: NodeId) -> bool {
        self.servers[&id].level < self.level_proposed || !self.servers[&id].is_up()
    }

    /// Whether the level has risen to that of the new version.
    pub(crate) fn has_highest_level(&self, id: NodeId) -> bool {
        self.servers[&id].running.as_ref().is_some_and(|running| running.worker.view().level == LEVEL)
    }
}
