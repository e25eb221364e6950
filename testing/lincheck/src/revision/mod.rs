//! The check: revisions order all operations, and the rest of the history must agree with that order.
//!
//! Each write has its own revision. A read comes after the write of its revision, and before the next one. In this order,
//!
//! 1. no two writes share a revision,
//! 2. no operation precedes one that had returned before its call ([`timeline`]),
//! 3. a map that executes the operations gives the same responses ([`replay`]).
//!
//! Writes of unknown outcome need a search ([`place`]). Each has either no effect, or a *slot*: a revision that no known
//! write has, and that is higher than those of all operations that had returned when it was called. Responses usually
//! show which slot, since records contain the revision of their write ([`unknown`]).

mod place;
mod replay;
mod slots;
mod timeline;
mod unknown;

use crate::finding::{Contradiction, Finding};
use crate::program::Program;

use self::place::Search;
use self::slots::{Context, Neighbours};
use self::timeline::Timeline;
use self::unknown::Unknowns;

/// The longest chain of a short search, and the part of the steps that each such search gets.
const SHORT_CHAIN_MAX: u32 = 2;
const SHORT_STEPS_DIVISOR: u64 = 100;

/// Checks a history. No search takes more than `steps_max` steps.
pub(crate) fn check(program: &Program, steps_max: u64) -> Finding {
    try_check(program, steps_max).unwrap_or_else(Finding::NotLinearizable)
}

fn try_check(program: &Program, steps_max: u64) -> Result<Finding, Contradiction> {
    let timeline = Timeline::new(program)?;
    let unknowns = Unknowns::new(program, &timeline)?;
    let neighbours = Neighbours::new(program, &timeline);
    let search = |every_slot, steps_max, chain_max| {
        let context = Context {
            program,
            timeline: &timeline,
            unknowns: &unknowns,
            neighbours: &neighbours,
            every_slot,
        };
        Search::new(context, steps_max, chain_max).run()
    };
    // The full search can get lost in long chains while a short one would do, perhaps with equivalent slots. Only the
    // success of a short search proves anything.
    for every_slot in [false, true] {
        for chain_max in 0..=SHORT_CHAIN_MAX {
            let short = search(every_slot, steps_max / SHORT_STEPS_DIVISOR, chain_max);
            if let Finding::Linearizable = short.finding {
                return Ok(Finding::Linearizable);
            }
        }
    }
    let first = search(false, steps_max, u32::MAX);
    // The first search tries only one of several equivalent slots. That can fail if several writes compete for them.
    if first.must_try_every_slot { Ok(search(true, steps_max, u32::MAX).finding) } else { Ok(first.finding) }
}
