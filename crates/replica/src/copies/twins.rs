//! Tells a member that has restarted or moved from a *twin*: a second process on a copy of its data directory.
//!
//! Both have the member's certificate and identity. The difference is whether the first process still runs.
//!
//! So before a server admits an unknown process, it asks at the member's address who runs there. An open connection
//! alone does not show the original. A server that has just restarted has none, and a copy that merely retries would
//! win at the original's next restart.
//!
//! - A server that restarts within four seconds of losing power or network waits until its old connections have ended.
//! - A starting server asks all others for this decision, since only some may reach its original.
//! - A server that has run for 10 s and has a leader ignores a refusal: the other server may have admitted its copy
//!   during a partition.
//! - An address at which nobody answers counts as left. Requiring the new process there would make each new pod wait
//!   for DNS caches.

/// A random number that a server draws at each start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessId(pub u64);

/// Who answers at the known address of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtAddress {
    /// Nothing is reachable there, or something else than the member.
    Nobody,
    /// A process accepts the connection, but does not respond. It may be paused.
    Silent,
    /// A process of the member that the others have not admitted yet.
    Starting(ProcessId),
    Running(ProcessId),
}

/// What a server does with a new process of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// Another process may be running. The new one has to try again.
    Wait,
    /// Another process is running. The new one must stop for good, or it would take over at that one's next restart.
    Twin,
}

/// Decides about `newcomer`. `connected` is the member's process to which this server has a connection. That proves
/// no twin, because a connection outlives a machine by a few seconds.
pub fn admit(newcomer: ProcessId, connected: Option<ProcessId>, at_address: AtAddress) -> Admission {
    match at_address {
        AtAddress::Running(other) if other != newcomer => Admission::Twin,
        AtAddress::Starting(other) if other != newcomer => Admission::Wait,
        AtAddress::Silent => Admission::Wait,
        _ if connected.is_some_and(|other| other != newcomer) => Admission::Wait,
        _ => Admission::Admit,
    }
}

#[cfg(test)]
mod tests {
    use super::Admission::{Admit, Twin, Wait};
    use super::AtAddress::{Nobody, Running, Silent, Starting};
    use super::*;

    #[test]
    fn a_new_process_is_admitted_only_if_nothing_shows_another() {
        let (old, new) = (ProcessId(1), ProcessId(2));
        for (case, connected, at_address, expected) in [
            ("a restart", None, Starting(new), Admit),
            ("a move, or an outdated DNS record", None, Nobody, Admit),
            ("a restart after a power cut", Some(old), Starting(new), Wait),
            ("the original cannot be dialed", Some(old), Nobody, Wait),
            ("the original is paused", None, Silent, Wait),
            ("both start at once", None, Starting(old), Wait),
            ("the original runs", Some(old), Running(old), Twin),
            ("the twin dials first", None, Running(old), Twin),
        ] {
            assert_eq!(admit(new, connected, at_address), expected, "{case}");
        }
    }
}
