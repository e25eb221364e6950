//! A simulated clock for unit tests of code that waits. Such code imports these names instead of `tokio::time`'s.
//!
//! tokio can pause its clock only with its feature `test-util`. Either the shipped program would have that feature, or
//! `cargo test` would compile the whole server a second time.

pub mod shuffled;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Add;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::executor::{LocalPool, LocalSpawner};
use futures::future::{Either, RemoteHandle, select};
use futures::task::LocalSpawnExt;

thread_local! {
    static NOW: Cell<Instant> = Cell::default();
    /// Dropping a sender wakes its sleeper.
    static SLEEPERS: RefCell<BTreeMap<Instant, Vec<oneshot::Sender<()>>>> = RefCell::default();
    static SPAWNER: RefCell<Option<LocalSpawner>> = RefCell::default();
}

/// Runs `test` on this thread. Whenever all tasks wait, the clock jumps to the end of the earliest sleep.
pub fn run<T: 'static>(test: impl Future<Output = T> + 'static) -> T {
    let mut tasks = LocalPool::new();
    SPAWNER.set(Some(tasks.spawner()));
    let mut test = spawn(test);
    loop {
        tasks.run_until_stalled();
        if let Some(result) = (&mut test).now_or_never() {
            return result;
        }
        end_earliest_sleep();
    }
}

fn end_earliest_sleep() {
    let (end, _woken) = SLEEPERS.with_borrow_mut(BTreeMap::pop_first).expect("the test waits for ever");
    NOW.set(end.max(Instant::now()));
}

/// Starts a task within [`run`]. Dropping the handle cancels it.
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> RemoteHandle<T> {
    let handle = SPAWNER.with_borrow(|spawner| spawner.as_ref()?.spawn_local_with_handle(task).ok());
    handle.expect("tasks start within `run`")
}

/// A point in simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl Instant {
    /// The simulated time of this thread.
    pub fn now() -> Self {
        NOW.get()
    }

    /// The simulated time since then.
    pub fn elapsed(self) -> Duration {
        Self::now().0.saturating_sub(self.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

fn sleep_until(end: Instant) -> impl Future<Output = ()> + Unpin {
    let (sender, woken) = oneshot::channel();
    SLEEPERS.with_borrow_mut(|sleepers| sleepers.entry(end).or_default().push(sender));
    woken.map(drop)
}

/// Waits for `duration`.
pub async fn sleep(duration: Duration) {
    sleep_until(Instant::now() + duration).await;
}

/// Waits for `future`, but fails at `deadline`.
pub async fn timeout_at<T>(deadline: Instant, future: impl Future<Output = T>) -> Result<T, Instant> {
    match select(pin!(future), sleep_until(deadline)).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => Err(deadline),
    }
}
