//! The rules that a round can break.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    LeaderStays,
    MajorityServes,
    ServerServes,
    ReadyServes,
    Recovers,
    NoCrash,
    NoLoss,
    Linearizable,
    Serializable,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaderStays => "leader-stays",
            Self::MajorityServes => "majority-serves",
            Self::ServerServes => "server-serves",
            Self::ReadyServes => "ready-serves",
            Self::Recovers => "recovers",
            Self::NoCrash => "no-crash",
            Self::NoLoss => "no-loss",
            Self::Linearizable => "linearizable",
            Self::Serializable => "serializable",
        })
    }
}
