//! Checks after a run that each client was told the truth.
//!
//! A call that has changed something must have done so once, between its start and its end, and must have the replies of
//! the model. Any other reply must be that of the model at some moment in this time. A pipeline keeps its order.

use std::sync::Arc;

use super::chance::{Case, count, settings};
use super::clients::{Call, Watched, wait_of};
use super::commands::{SMALL_KEYS_MAX, reads_of_all_keys, unit};
use super::model::{Effect, Model, Moment};
use super::store::View;
use crate::map::MapError;

/// `last` is the state of the cluster at the end of the log.
pub(super) fn check(calls: &[Call], model: &Model, last: &View) {
    let mut after_previous = 0;
    for (id, call) in calls.iter().enumerate() {
        let effects: Vec<_> = model.effects.iter().filter(|effect| effect.call == Some(id)).collect();
        assert!(effects.len() <= 1, "`{}` has run {} times", call.line, effects.len());
        let earliest = model.after(call.began).max(if call.is_pipelined { after_previous } else { 0 });
        after_previous = check_call(call, effects.first().copied(), earliest, model);
    }
    for read in reads_of_all_keys() {
        let [found, expected] =
            [last, model.view(model.last())].map(|view| model.run(&read, view, view.log_time_ms).0);
        assert_eq!(found, expected, "the cluster ends in another state than the model");
    }
}

/// Returns the first moment for the next call of its pipeline.
fn check_call(call: &Call, effect: Option<&Effect>, earliest: Moment, model: &Model) -> Moment {
    let (line, unit) = (&call.line, Arc::new(unit(&call.line)));
    let (ended, result) = call.ended.as_ref().expect("each call has ended");
    let latest = model.after(*ended);
    let may_run_at = |moment| call.watched.as_ref().is_none_or(|watched| may_run(watched, moment, model));
    if let Some(effect) = effect {
        assert!(may_run_at(effect.before), "`{line}` has run, although a watched key had changed");
        count(Case::ServedWaiter, wait_of(&unit).is_some());
        count(Case::Listing, unit.has_listings());
        count(Case::LargeUnit, unit.keys().count() > SMALL_KEYS_MAX);
        count(Case::Script, unit.has_scripts());
    }
    match (result, effect) {
        (Ok(replies @ Some(_)), Some(effect)) => {
            assert_eq!(*replies, effect.replies, "`{line}` has other replies than the model");
            assert!((earliest..latest).contains(&effect.before), "`{line}` has run out of order");
            return effect.before + 1;
        }
        (Ok(replies @ Some(_)), None) => {
            let moment =
                (earliest..=latest).find(|at| may_run_at(*at) && model.explains(*at, &unit, replies));
            return moment
                .unwrap_or_else(|| panic!("no state during `{line}` explains its replies: {replies:?}"));
        }
        (Err(MapError::Unknown(reason)), _) => {
            assert!(settings().fault_share > 0, "`{line}` has failed without a fault: {reason}");
            count(Case::LostReply, effect.is_some());
        }
        (_, Some(_)) => panic!("`{line}` has had an effect, but its client was told {result:?}"),
        (Err(error @ (MapError::Refused(refusal) | MapError::Invalid(refusal))), None) => {
            let lacks_memory = refusal.0.contains("memory");
            // Only another port tells of a held write.
            let has_cause = lacks_memory || settings().fault_share > 0 || error.was_held();
            assert!(has_cause, "`{line}` is refused without a cause: {refusal:?}");
            count(Case::RefusalForMemory, lacks_memory);
        }
        (Ok(None), None) => match &call.watched {
            Some(Watched { key, began, .. }) => {
                let first = model.after(*began);
                assert!(
                    model.was_touched(key, first..=latest),
                    "`{line}` is discarded, although no watched key was written"
                );
                let is_absent = |moment| model.state_of(key, moment).is_absent();
                count(Case::KeyCameAndWent, is_absent(first) && is_absent(latest));
            }
            None => {
                assert!(wait_of(&unit).is_some(), "`{line}` has no reply");
                count(Case::WaiterLeft, true);
            }
        },
    }
    earliest
}

/// Whether the watched key is as `WATCH` has found it. An expiry that is changed and set back can go unnoticed.
fn may_run(Watched { key, began, ended }: &Watched, moment: Moment, model: &Model) -> bool {
    let (state, ended) = (model.state_of(key, moment), model.after(*ended));
    (model.after(*began)..=ended).any(|seen| model.state_of(key, seen) == state)
        && !model.was_written(key, ended..=moment)
}
