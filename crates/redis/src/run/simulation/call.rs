//! What the simulation knows about one command, and what must hold when it has ended.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::run::execute::Replies;
use crate::unit::{Unit, UnitResult};

/// The command of a client, and what has become of it.
pub(super) struct Call {
    pub(super) unit: Arc<Unit>,
    /// As a script would, many commands also use a key that joins their lanes.
    pub(super) joins_lanes: bool,
    /// The timeout of a blocking command.
    pub(super) leave: CancellationToken,
    /// The replies of each committed batch that has run it.
    pub(super) effects: RefCell<Vec<Replies>>,
    pub(super) result: RefCell<Option<UnitResult>>,
}

impl Call {
    pub(super) fn new(unit: Arc<Unit>, joins_lanes: bool) -> Rc<Self> {
        let (leave, effects, result) = Default::default();
        Rc::new(Self { unit, joins_lanes, leave, effects, result })
    }

    /// Panics unless the client was told the truth.
    pub(super) fn check(&self) {
        let (effects, name) = (self.effects.borrow(), self.unit.steps().next().map(|step| step.command.name));
        match self.result.borrow().as_ref().expect("it has ended") {
            Ok(None) => {
                assert_eq!(*effects, [], "{name:?} has taken something, but its client has not got it")
            }
            Ok(replies) => assert_eq!(*effects, std::slice::from_ref(replies), "{name:?} has run once"),
            Err(_unknown) => assert!(effects.len() <= 1, "{name:?} has run {} times", effects.len()),
        }
    }
}
