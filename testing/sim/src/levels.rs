//! Rolling upgrades: some servers start with an older version, and are upgraded later.
//!
//! Usually that version has the previous level, and works with the new one. Otherwise the upgrade is a mistake: the new
//! version refuses the old one, and raises the level as soon as it has a majority.
//!
//! The simulator checks that the feature level rises above the minimum only once all members support that; that no
//! server receives entries it does not support; and that none is rejected as too old without reason.

use raftmap_raft::{Entry, NodeId, Payload, Write};
use raftmap_state::{Body, Command, LEVEL, LEVEL_FIRST, LEVEL_MIN};

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::{Environment, Fault, Plan, Planned, Spread};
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
        if self.faults.iter().any(upgrades) { self.environment.old_level() } else { LEVEL }
    }
}

impl Environment {
    fn old_level(&self) -> u8 {
        self.versioned.map_or(LEVEL - 1, |usage| usage.old_level)
    }

    /// Whether the new version refuses the old one.
    pub(crate) fn is_upgrade_mistaken(&self) -> bool {
        self.old_level() < LEVEL - 1
    }

    /// The lowest level that a version of this level works with.
    pub(crate) fn level_min(&self, level: u8) -> u8 {
        if self.is_upgrade_mistaken() { level.min(LEVEL_MIN) } else { self.old_level() }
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
        let is_minimum = level_of(raise) == self.plan.environment.level_min(self.servers[&id].level);
        if running.replica.leader() != Some(id) || members_change_later || is_minimum {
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

    /// Whether a server may be rejected as too old: it is below the minimum, or some log has an entry of a level
    /// that it does not support. Also true for any server that is down, since the rejection may concern the version that it ran before an upgrade.
    pub(crate) fn is_too_old(&self, id: NodeId) -> bool {
        self.servers[&id].level < self.level_proposed.max(self.plan.environment.level_min(LEVEL))
            || !self.servers[&id].is_up()
    }

    /// Whether the level has risen to that of the new version.
    pub(crate) fn has_highest_level(&self, id: NodeId) -> bool {
        self.servers[&id].running.as_ref().is_some_and(|running| running.worker.view().level == LEVEL)
    }
}
