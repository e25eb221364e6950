//! The faults that are in effect, and what a correct cluster can do despite them.
//!
//! This is all that the rules know about faults. Where the outcome is open, it promises nothing.

use std::collections::BTreeSet;

use super::host::{COPY, Host, SERVERS};
use super::names::NameFault;

/// What a server can take in over a sound link, even in an unoptimized build.
const FAST_BYTES_PER_SECOND: u64 = 20_000_000;
/// What a sender has in flight at least, if nothing is lost.
const WINDOW_BYTES: u64 = 512 << 10;
const SEGMENT_BYTES: f64 = 1_448.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The server is killed or paused.
    Down(Host),
    /// The server's disk or state machine is so slow that it may be stuck.
    Impaired(Host),
    /// The server applies entries slowly, but steadily.
    Throttled(Host),
    Isolated(Host),
    Muted {
        from: Host,
        to: Host,
    },
    NoDial {
        from: Host,
        to: Host,
    },
    BlackHole(Host),
    Loss {
        host: Host,
        per_mille: u32,
    },
    Delay {
        host: Host,
        ping_ms: u64,
    },
    Bandwidth {
        host: Host,
        mbit: u64,
    },
    Names(NameFault),
    /// Clients keep up to this many bytes in flight.
    Load {
        bytes: u64,
    },
}

/// The snapshot of a disk that runs on the host [`COPY`].
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskCopy {
    pub(super) original: Host,
    /// The host whose side it is on in a partition.
    pub(super) neighbor: Host,
    /// Whether the cluster may have taken it for a move, so that it has replaced its original.
    pub(super) may_be_member: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Conditions {
    pub(super) effects: Vec<Effect>,
    pub(super) copy: Option<DiskCopy>,
    /// Whether a disk was rolled back. Any server may then find that the leader contradicts it.
    pub(super) has_rollback: bool,
    /// Whether logs are so short that a server needs a snapshot to catch up.
    pub(super) has_short_logs: bool,
    /// Servers that started while the name servers had their fault, and so know no addresses.
    pub(super) without_addresses: BTreeSet<Host>,
}

impl Conditions {
    pub(super) fn has(&self, effect: Effect) -> bool {
        self.effects.contains(&effect)
    }

    fn values<T>(&self, select: impl Fn(Effect) -> Option<T>) -> impl Iterator<Item = T> {
        self.effects.iter().copied().filter_map(select)
    }

    /// Updates what follows from the effects. Call it after each change.
    pub(super) fn settle(&mut self) {
        if self.name_fault().is_none() {
            self.without_addresses.clear();
        }
        let Some(copy) = self.copy else { return };
        let [one, other] = others(copy.original);
        let is_seen = [one, other].map(|host| self.are_linked(copy.original, host));
        // A leader admits the copy if it does not reach the original. If the two others reach each other, either can lead.
        let is_hidden_from_leader = is_seen.contains(&false) && !self.drops_all(one, other);
        if is_seen == [false; 2] || is_hidden_from_leader {
            self.copy = Some(DiskCopy { may_be_member: true, ..copy });
        }
    }

    pub(super) fn drops_all(&self, from: Host, to: Host) -> bool {
        let side = |host| self.copy.filter(|_| host == COPY).map_or(host, |copy| copy.neighbor);
        let is_cut =
            side(from) != side(to) && [from, to].iter().any(|host| self.has(Effect::Isolated(side(*host))));
        is_cut || self.has(Effect::Muted { from, to })
    }

    pub(super) fn has_black_hole(&self, one: Host, other: Host) -> bool {
        self.has(Effect::BlackHole(one)) || self.has(Effect::BlackHole(other))
    }

    pub(super) fn loss_per_mille(&self, one: Host, other: Host) -> Option<u32> {
        let on_link = |effect| match effect {
            Effect::Loss { host, per_mille } if host == one || host == other => Some(per_mille),
            _ => None,
        };
        self.values(on_link).max()
    }

    pub(super) fn ping_ms(&self, one: Host, other: Host) -> Option<u64> {
        let on_link = |effect| match effect {
            Effect::Delay { host, ping_ms } if host == one || host == other => Some(ping_ms),
            _ => None,
        };
        self.values(on_link).max()
    }

    pub(super) fn mbit(&self, limited: Host) -> Option<u64> {
        let on_host = |effect| match effect {
            Effect::Bandwidth { host, mbit } if host == limited => Some(mbit),
            _ => None,
        };
        self.values(on_host).min()
    }

    pub(super) fn name_fault(&self) -> Option<NameFault> {
        self.values(|effect| if let Effect::Names(fault) = effect { Some(fault) } else { None }).last()
    }

    pub(super) fn load_bytes(&self) -> u64 {
        self.values(|effect| if let Effect::Load { bytes } = effect { Some(bytes) } else { None }).sum()
    }

    /// Whether a server may take ten election timeouts to notice that it is stuck.
    pub(super) fn has_impaired_server(&self) -> bool {
        SERVERS.iter().any(|host| self.has(Effect::Impaired(*host)))
    }

    pub(super) fn is_healthy(&self, host: Host) -> bool {
        let may_be_replaced = self.copy.is_some_and(|copy| copy.original == host && copy.may_be_member);
        !(self.has_rollback
            || may_be_replaced
            || self.has(Effect::Down(host))
            || self.has(Effect::Impaired(host)))
    }

    /// Whether both servers are healthy, and can exchange messages of any size.
    pub(super) fn are_linked(&self, one: Host, other: Host) -> bool {
        let blocked_dials = [self.is_dial_blocked(one, other), self.is_dial_blocked(other, one)];
        // Without name servers, only the server that has dialed before knows an address. That can be either.
        let can_connect = match self.name_fault() {
            Some(_) => blocked_dials == [false; 2],
            None => blocked_dials != [true; 2],
        };
        let passes =
            !self.drops_all(one, other) && !self.drops_all(other, one) && !self.has_black_hole(one, other);
        one != other && self.is_healthy(one) && self.is_healthy(other) && can_connect && passes
    }

    fn is_dial_blocked(&self, from: Host, to: Host) -> bool {
        self.has(Effect::NoDial { from, to }) || self.without_addresses.contains(&from)
    }

    /// Whether a server can get a snapshot. That needs a new connection, which either end can open.
    pub(super) fn can_fetch_snapshot(&self, host: Host) -> bool {
        self.name_fault().is_none() && others(host).iter().any(|source| self.are_linked(host, *source))
    }

    /// What one TCP connection between two hosts carries at least.
    pub(super) fn bytes_per_second(&self, one: Host, other: Host) -> u64 {
        // A leader shares its link between two followers.
        let limited =
            [one, other].into_iter().filter_map(|host| self.mbit(host)).map(|mbit| mbit * 1_000_000 / 16);
        // Mathis et al., "The macroscopic behavior of the TCP congestion avoidance algorithm". Queues and busy cores add to the ping.
        let seconds = (self.ping_ms(one, other).unwrap_or(0) + 10) as f64 / 1e3;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a positive estimate")]
        let lossy = (self.loss_per_mille(one, other))
            .map(|per_mille| (SEGMENT_BYTES / seconds / (f64::from(per_mille) / 1e3).sqrt()) as u64);
        let delayed = self.ping_ms(one, other).map(|ping_ms| WINDOW_BYTES * 1_000 / ping_ms);
        limited.chain(lossy).chain(delayed).fold(FAST_BYTES_PER_SECOND, u64::min)
    }
}

/// The two other servers.
pub(super) fn others(host: Host) -> [Host; 2] {
    let mut others = SERVERS.into_iter().filter(|other| *other != host);
    [(); 2].map(|()| others.next().expect("there are three servers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(effects: &[Effect]) -> Conditions {
        Conditions { effects: effects.to_vec(), ..Conditions::default() }
    }

    #[test]
    fn a_link_needs_one_end_that_can_dial() {
        let outbound = Effect::NoDial { from: 1, to: 2 };
        assert!(with(&[outbound]).are_linked(1, 2));
        assert!(!with(&[outbound, Effect::NoDial { from: 2, to: 1 }]).are_linked(1, 2));
    }

    #[test]
    fn only_a_server_that_has_restarted_needs_the_name_servers() {
        let mut conditions = with(&[Effect::Names(NameFault::BothGone)]);
        conditions.without_addresses.insert(3);
        assert!(conditions.are_linked(1, 2) && !conditions.are_linked(1, 3));
    }

    #[test]
    fn a_copy_can_replace_its_original_only_if_a_leader_misses_that() {
        for (isolated, may_be_member) in [(3, false), (2, true)] {
            let mut conditions = with(&[Effect::Isolated(isolated)]);
            conditions.copy = Some(DiskCopy { original: 2, neighbor: 3, may_be_member: false });
            conditions.settle();
            assert!(!conditions.drops_all(COPY, 3));
            assert_eq!(conditions.is_healthy(2), !may_be_member);
        }
    }
}
