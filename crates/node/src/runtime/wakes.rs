//! Wakes a task once for all responses of a batch.
//!
//! A task that the first response wakes may take the driver's core. It then sends that response alone, and the same
//! happens with each further one, at the cost of several system calls each. One wake-up gives 64 clients 1.15 times
//! the rate of puts.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

thread_local! {
    /// The tasks to wake, while this thread is in [`together`].
    static DELAYED: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
}

/// Runs `respond`, and only then wakes the tasks that wait for its responses in [`after_batch`].
pub(super) fn together<T>(respond: impl FnOnce() -> T) -> T {
    /// Wakes them after a panic, too.
    struct WakeOnDrop;

    impl Drop for WakeOnDrop {
        fn drop(&mut self) {
            DELAYED.take().into_iter().flatten().for_each(Waker::wake);
        }
    }

    DELAYED.set(Some(Vec::new()));
    let _wake = WakeOnDrop;
    respond()
}

/// Waits for `responses`. If they come from the driver, the task is woken when it has sent all that are ready.
pub(crate) async fn after_batch<F: Future>(responses: F) -> F::Output {
    let mut responses = pin!(responses);
    poll_fn(|cx| {
        let waker = Waker::from(Arc::new(Delayed(cx.waker().clone())));
        responses.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

struct Delayed(Waker);

impl Wake for Delayed {
    fn wake(self: Arc<Self>) {
        // The list is gone if the thread is ending.
        let delayed = DELAYED.try_with(|all| all.borrow_mut().as_mut().map(|all| all.push(self.0.clone())));
        if delayed != Ok(Some(())) {
            self.0.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicBool);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Passes the sender of a response to `test`, and a function that tells whether its receiver was woken.
    fn with_waiting_task(test: impl FnOnce(oneshot::Sender<()>, &dyn Fn() -> bool)) {
        let (task, (sender, receiver)) = (Arc::new(Task::default()), oneshot::channel());
        let mut waiting = pin!(after_batch(receiver));
        assert!(waiting.as_mut().poll(&mut Context::from_waker(&Arc::clone(&task).into())).is_pending());
        test(sender, &|| task.0.load(Ordering::Relaxed));
    }

    #[test]
    fn a_task_is_woken_after_the_batch() {
        with_waiting_task(|sender, is_woken| {
            together(|| {
                sender.send(()).unwrap();
                assert!(!is_woken());
            });
            assert!(is_woken());
        });
    }

    #[test]
    fn outside_of_a_batch_it_is_woken_at_once() {
        together(|| ());
        with_waiting_task(|sender, is_woken| {
            drop(sender);
            assert!(is_woken());
        });
    }

    #[test]
    fn a_panic_wakes_it_too() {
        with_waiting_task(|sender, is_woken| {
            let fail = || {
                sender.send(()).unwrap();
                panic!("the driver fails");
            };
            assert!(catch_unwind(AssertUnwindSafe(|| together(fail))).is_err());
            assert!(is_woken());
        });
    }
}
