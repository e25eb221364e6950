//! Runs tasks on the simulated clock in an order that the test chooses.
//!
//! The order in which tasks were woken has no effect. So a run can be repeated, although tokio's channels and hash maps
//! wake their tasks at random.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

use futures::FutureExt;
use futures::future::LocalBoxFuture;

/// Tasks are numbered in the order in which they start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId(u64);

thread_local! {
    static STARTED: RefCell<Vec<LocalBoxFuture<'static, ()>>> = RefCell::default();
    static CURRENT: Cell<TaskId> = Cell::default();
}

#[derive(Clone, Default)]
struct Ready(Arc<Mutex<BTreeSet<TaskId>>>);

impl Ready {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<TaskId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, pick: impl FnOnce(usize) -> usize) -> Option<TaskId> {
        let mut ready = Some(self.lock()).filter(|ready| !ready.is_empty())?;
        let id = *ready.iter().nth(pick(ready.len()))?;
        ready.take(&id)
    }
}

struct TaskWaker(Ready, TaskId);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.0.lock().insert(self.1);
    }
}

#[derive(Default)]
struct Tasks(BTreeMap<TaskId, (LocalBoxFuture<'static, ()>, Waker)>);

impl Drop for Tasks {
    /// A task that is dropped can start others. None may outlive the thread's variables.
    fn drop(&mut self) {
        self.0.clear();
        while !STARTED.take().is_empty() {}
    }
}

/// Runs `test` on this thread. Of a number of tasks that are ready, `pick` chooses the index of the next one. Whenever
/// all tasks wait, the clock jumps to the end of the earliest sleep.
pub fn run<T: 'static>(mut pick: impl FnMut(usize) -> usize, test: impl Future<Output = T> + 'static) -> T {
    let (test, mut result) = test.remote_handle();
    spawn(test);
    let (mut tasks, ready, mut last) = (Tasks::default(), Ready::default(), TaskId::default());
    loop {
        for task in STARTED.take() {
            last.0 += 1;
            tasks.0.insert(last, (task, Arc::new(TaskWaker(ready.clone(), last)).into()));
            ready.lock().insert(last);
        }
        if let Some(result) = (&mut result).now_or_never() {
            return result;
        }
        let Some(id) = ready.take(&mut pick) else {
            super::end_earliest_sleep();
            continue;
        };
        CURRENT.set(id);
        if let Some((task, waker)) = tasks.0.get_mut(&id)
            && task.poll_unpin(&mut Context::from_waker(waker)).is_ready()
        {
            tasks.0.remove(&id);
        }
    }
}

/// Starts a task within [`run`].
pub fn spawn(task: impl Future + 'static) {
    STARTED.with_borrow_mut(|started| started.push(task.map(drop).boxed_local()));
}

/// The task that is running.
pub fn current() -> TaskId {
    CURRENT.get()
}
