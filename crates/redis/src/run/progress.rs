//! What has become of some units.

use std::sync::Arc;

use raftmap_redis_data::limits::Size;

use super::reservations::{Reservation, Reserved};
use crate::unit::UnitResult;

pub(super) enum Progress {
    /// The results of the first units, at least of one. In all other cases, no unit has had an effect.
    Done(Vec<UnitResult>),
    /// They use keys of another batch, and are to run after it.
    Yielded,
    /// They only read, but have found expired fields to remove. They are to run as writes do.
    NeedsLane,
    /// They are to run at the leader.
    BusyElsewhere,
    /// The first one changes a key of a large unit, and is to run after that.
    Waits(Arc<Reserved>),
    /// The first one is to run when this much working memory is free.
    LacksMemory(usize),
    /// The first one is to run alone, with this size. The keys that it has used so far may be reserved for it.
    Outgrown(Size, Option<Reservation>),
}
