//! What the simulation knows about one command or transaction, and what must hold when it has ended.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::commands::unit;
use super::model::Seen;
use crate::run::execute::Replies;
use crate::unit::{Unit, UnitResult};

/// The command or transaction of a client, and what has become of it.
pub(super) struct Call {
    pub(super) line: String,
    pub(super) unit: Arc<Unit>,
    /// Its watched keys, as the model has seen them.
    pub(super) watched: Vec<Seen>,
    /// As a script would, many commands also use a key that joins their lanes.
    pub(super) joins_lanes: bool,
    /// The timeout of a blocking command.
    pub(super) leave: CancellationToken,
    /// The replies of each committed batch that has run it.
    pub(super) effects: RefCell<Vec<Replies>>,
    pub(super) result: RefCell<Option<UnitResult>>,
}

impl Call {
    pub(super) fn new(line: String, joins_lanes: bool) -> Self {
        let (watched, leave, effects, result) = Default::default();
        Self { unit: Arc::new(unit(&line)), line, watched, joins_lanes, leave, effects, result }
    }

    /// Panics unless the client was told the truth.
    pub(super) fn check(self: &Rc<Self>) {
        let (effects, line) = (self.effects.borrow(), &self.line);
        match self.result.borrow().as_ref().expect("it has ended") {
            Ok(None) => assert_eq!(*effects, [], "`{line}` has had an effect, but its client was not told"),
            Ok(replies) => assert_eq!(*effects, std::slice::from_ref(replies), "`{line}` has run once"),
            Err(_unknown) => assert!(effects.len() <= 1, "`{line}` has run {} times", effects.len()),
        }
    }
}
