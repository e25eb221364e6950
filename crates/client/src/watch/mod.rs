//! Watches: the current entries of some keys, then every change to them.
//!
//! Each watch has its own task, which can close the stream while the program does not read. Sharing timers and channels
//! would save little: with 10,000 watchers, they take 9 % of the time of client and servers.

mod interruption;
mod mirror;
mod mirrored;
mod resume;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::{KeyRange, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::interruption::{Interruption, OnInterruption};
use self::resume::Resume;
use crate::call::{into_future, timeout_option};
use crate::client::Client;
use crate::error::Error;
use crate::messages::Messages;
use crate::network::Target;
use crate::retry::Failed;
use crate::scan::end_of_prefix;

pub use self::mirror::{Mirror, MirrorRequest};
pub use self::resume::{Change, ChangeKind, Changes};

/// How long a watch waits for a message from its server. An up-to-date server sends one at least every two seconds.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first message of a resumed watch can be large. Its time doubles after each timeout, up to this factor.
const TIMEOUT_FACTOR_MAX: u32 = 64;
/// How long a message waits for the program to take it. After that, the watch closes its stream, and resumes when
/// the program has taken the message.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum random delay before a watch moves to the next server. Without it, all clients of a failed server would
/// reconnect at the same moment.
const JITTER_MAX: Duration = Duration::from_millis(100);

impl Client {
    /// Watches all keys, or only some of them if [`Watch::prefix`], [`Watch::key`] or [`Watch::range`] are used. The
    /// watch first returns the current entries, then every change to them.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// let mut watching = client.watch().prefix("config/").await?;
    /// while let Some(changes) = watching.next_changes().await? {
    ///     for change in changes.changes {
    ///         println!("{:?} is {:?}", change.key, change.entry.map(|entry| entry.value));
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(&self) -> Watch<'_> {
        let request = WatchRequest { map: self.map_name().to_string(), ..WatchRequest::default() };
        Watch { client: self, request, timeout: None, on_interruption: None, ends_if_refused: false }
    }
}

/// A watch that has not started. Await it to start it. This fails if no server accepts the watch in time.
#[must_use = "a call runs once it is awaited"]
pub struct Watch<'a> {
    client: &'a Client,
    request: WatchRequest,
    timeout: Option<Duration>,
    on_interruption: Option<OnInterruption>,
    ends_if_refused: bool,
}

impl Watch<'_> {
    timeout_option!();

    /// Adds the keys that begin with `prefix`.
    pub fn prefix(self, prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        let end = end_of_prefix(&start).unwrap_or_default();
        self.range(start, end)
    }

    /// Adds one key.
    pub fn key(self, key: impl Into<Bytes>) -> Self {
        let start = key.into();
        let end = [&start[..], &[0]].concat();
        self.range(start, end)
    }

    /// Adds the keys from `start` (inclusive) to `end` (exclusive). If `end` is empty, the range includes the last key.
    pub fn range(mut self, start: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        self.request.ranges.push(KeyRange { start: start.into(), end: end.into() });
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    /// Also returns [published](crate::Operation::publish) messages for these keys. After a [reset](Changes::reset),
    /// messages may be missing.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// use raftmap_client::{ChangeKind, Operation};
    ///
    /// let mut watching = client.watch().key("jobs").messages().await?;
    /// client.txn().then(Operation::publish("jobs", "hurry")).await?;
    /// while let Some(changes) = watching.next_changes().await? {
    ///     for change in changes.changes.iter().filter(|change| change.kind == ChangeKind::Published) {
    ///         println!("{:?}", change.entry.as_ref().map(|message| &message.value));
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn messages(mut self) -> Self {
        self.request.messages = true;
        self
    }

    /// Starts with the first change after `revision`, which comes from an earlier watch or read, instead of the current
    /// entries. If the servers no longer have all changes since then, the watch starts with the current entries and
    /// [`Changes::reset`].
    pub fn after(mut self, revision: u64) -> Self {
        self.request.after = revision;
        self
    }

    /// Sets a function that is called if no server has served the watch for the client's timeout (see
    /// [`Builder::timeout`](crate::Builder::timeout)). The error has the reason. It is called once for each
    /// interruption. The watch keeps trying, and resumes without missing a change. By default, interruptions are logged
    /// as warnings with `tracing`.
    ///
    /// ```no_run
    /// # async fn example(client: raftmap_client::Client) -> Result<(), raftmap_client::Error> {
    /// let report = |error: &raftmap_client::Error| eprintln!("the configuration may be outdated: {error}");
    /// let mut watching = client.watch().prefix("config/").on_interruption(report).await?;
    /// # Ok(()) }
    /// ```
    pub fn on_interruption(mut self, report: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_interruption = Some(Arc::new(report));
        self
    }

    async fn begin(self) -> Result<Watching, Error> {
        let Self { client, request, timeout, on_interruption, ends_if_refused } = self;
        let messages = client.open(&request, Target::Any, timeout, SILENCE_TIMEOUT).await?;
        let (sender, receiver) = mpsc::channel(1);
        let (client, revision) = (client.clone(), request.after);
        let interruption = Interruption::new(client.timeouts(None).call, on_interruption, ends_if_refused);
        let task = tokio::spawn(async move {
            let end = follow(&client, Resume::new(request), messages, &sender, interruption).await;
            // The receiver may be gone: then the error is not needed.
            drop(sender.send(Err(end)).await);
        });
        Ok(Watching { receiver, task, revision, ended: None })
    }
}

into_future!(Watch::begin -> Watching);

/// Forwards changes, and moves to another server whenever one fails. Returns the error once none of them can continue.
async fn follow(
    client: &Client,
    mut resume: Resume,
    first: Messages<WatchResponse>,
    sender: &mpsc::Sender<Result<Changes, Error>>,
    mut interruption: Interruption,
) -> Error {
    let (mut opened, mut timeout_factor) = (Some(first), 1);
    let mut was_refused = false;
    loop {
        let (server, failed) = match opened.take() {
            Some(messages) => {
                let server = messages.server().clone();
                match forward(&mut resume, messages, sender, &mut interruption).await {
                    Some(failed) => (server, failed),
                    None => continue,
                }
            }
            None => {
                let until = Instant::now() + client.timeouts(None).attempt * timeout_factor;
                let server = client.servers().pick(Target::Any, until).await;
                match Messages::open(server.clone(), resume.request(), until, SILENCE_TIMEOUT).await {
                    Ok(messages) => {
                        (opened, timeout_factor, was_refused) = (Some(messages), 1, false);
                        continue;
                    }
                    Err(failed) => (server, failed),
                }
            }
        };
        if failed.cause.code == Some(Code::UNAUTHENTICATED)
            && server.renew_credentials(!std::mem::replace(&mut was_refused, true)).await
        {
            continue;
        }
        if failed.needs_more_time {
            timeout_factor = TIMEOUT_FACTOR_MAX.min(2 * timeout_factor);
        }
        client.servers().record_failure(&server, &failed);
        match interruption.record(&client.servers().explained(failed)) {
            Ok(pause) => tokio::time::sleep(with_jitter(pause, fastrand::f64())).await,
            Err(error) => return error,
        }
    }
}

/// The pause before the next server is tried. `pause` is the backoff that a call would use; `random` is a random number
/// below 1.
fn with_jitter(pause: Duration, random: f64) -> Duration {
    pause.max(JITTER_MAX.mul_f64(random))
}

/// Forwards changes from one server until it fails. Returns `None` if the watch closed its stream because the program
/// was slow, and the program has since caught up.
async fn forward(
    resume: &mut Resume,
    mut messages: Messages<WatchResponse>,
    sender: &mpsc::Sender<Result<Changes, Error>>,
    interruption: &mut Interruption,
) -> Option<Failed> {
    while let Some(message) = messages.next().await {
        let message = match message {
            Ok(message) => message,
            Err(failed) => return Some(failed.without_effect()),
        };
        interruption.end();
        let Some(changes) = resume.receive(message) else { continue };
        match tokio::time::timeout(DELIVERY_TIMEOUT, sender.reserve()).await {
            Ok(room) => room.ok()?.send(Ok(changes)),
            Err(_) => {
                // Unread messages use up the connection's flow-control window, which other calls share.
                drop(messages);
                sender.reserve().await.ok()?.send(Ok(changes));
                return None;
            }
        }
    }
    Some(Failed::lost(messages.server().name(), "the server ended the watch").without_effect())
}

/// A running watch. Read its changes with [`Self::next_changes`] or as a [`Stream`]. If a server fails, the watch
/// resumes on another one. Changes are not buffered for a slow program, neither here nor on the server.
pub struct Watching {
    receiver: mpsc::Receiver<Result<Changes, Error>>,
    task: JoinHandle<()>,
    revision: u64,
    ended: Option<Error>,
}

impl Watching {
    /// Waits for the next changes, without a time limit.
    ///
    /// # Errors
    /// If no server accepts the watch any more, for example because its permission was revoked. The watch has then
    /// ended, and all further calls return the same error.
    pub async fn next_changes(&mut self) -> Result<Option<Changes>, Error> {
        match &self.ended {
            Some(error) => Err(error.clone()),
            None => self.next().await.transpose(),
        }
    }

    /// The revision up to which the changes returned so far are complete. It also rises while nothing changes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Polls for the next message, including those without changes.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Changes, Error>>> {
        let message = ready!(self.receiver.poll_recv(cx));
        match &message {
            Some(Ok(changes)) => self.revision = changes.revision,
            Some(Err(error)) => self.ended = Some(error.clone()),
            None => {}
        }
        Poll::Ready(message)
    }
}

/// The stream ends after an error; see [`Watching::next_changes`].
impl Stream for Watching {
    type Item = Result<Changes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match ready!(self.poll_message(cx)) {
                Some(Ok(changes)) if changes.changes.is_empty() && !changes.reset => {}
                message => return Poll::Ready(message),
            }
        }
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without jitter, ten thousand watches of a failed server would reach the next one at the same moment.
    #[test]
    fn clients_of_a_failed_server_reconnect_at_different_times() {
        assert_eq!(
            [0.0, 0.25, 0.5].map(|random| with_jitter(Duration::ZERO, random)),
            [0, 1, 2].map(|n| JITTER_MAX / 4 * n)
        );
        assert_eq!(with_jitter(2 * JITTER_MAX, 0.5), 2 * JITTER_MAX, "a longer pause stays");
    }
}
