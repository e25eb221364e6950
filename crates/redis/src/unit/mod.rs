//! What runs atomically: a command, a script, or a transaction.

mod direct;
mod witness;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{self, Command, ConnectionCommand, Reach, Run, Wait};
use raftmap_redis_data::draft::{Caller, Draft, KeyState};
use raftmap_redis_data::limits::{Limits, SMALL_KEYS_MAX, Size, WORD_BYTES};
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;
use raftmap_redis_data::source::map_name;
use raftmap_redis_data::timers;
use raftmap_redis_lua::ScriptCall;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::direct::Direct;
pub(crate) use self::witness::Witness;
use crate::map::MapError;
use crate::memory::Claim;

/// A unit with more bytes than this needs a draft, since the map would refuse its operations.
const DIRECT_BYTES_MAX: usize = 1 << 20;

/// How fast the slowest server is expected to commit a large receipt. Only then can it renew that.
const RECEIPT_BYTES_PER_MS: usize = 10_000;
/// A word takes as long as so many bytes.
const RECEIPT_WORD_BYTES: usize = 500;

/// The hash of a key.
pub(crate) type Key = u64;

/// The number of a blocked command. Later ones have higher numbers. None has 0.
pub(crate) type WaiterId = u64;

/// It is the same at all servers. Short keys of different databases can collide, which only costs a wait.
pub(crate) fn lane_key(database: usize, key: &[u8]) -> Key {
    xxh3_64_with_seed(key, database as u64)
}

/// Drops units. That takes long for a large transaction, so another thread does it.
pub(crate) fn free(units: Vec<Arc<Unit>>) {
    if units.iter().any(|unit| unit.tasks.len() > SMALL_KEYS_MAX) {
        tokio::task::spawn_blocking(move || drop(units));
    }
}

/// The replies to the tasks of a unit; `None` if a watched key has changed.
pub(crate) type UnitResult = Result<Option<Vec<Reply>>, MapError>;

pub(crate) fn reply_bytes(results: &[UnitResult]) -> usize {
    results.iter().flatten().flatten().flatten().map(Reply::bytes).sum()
}

/// A command, a script or a transaction of one client, with the keys that it has watched.
pub(crate) struct Unit {
    pub(crate) tasks: Vec<Task>,
    pub(crate) watched: Vec<(Bytes, KeyState)>,
    pub(crate) witness: Witness,
    /// Whether its one task writes a receipt if it pops something. The name of that is then a second reply.
    pub(crate) needs_receipt: bool,
    /// Where its memory is counted. What the server runs in bounded steps has none.
    pub(crate) claim: OnceLock<Arc<Claim>>,
}

pub(crate) enum Task {
    Command(Step),
    /// With the rights of its user, which each of its commands must pass.
    Script(Arc<ScriptCall>, Arc<Rights>),
    /// `KEYS`, `SCAN`, `DBSIZE` or `RANDOMKEY` in a transaction.
    Listing(Box<Listing>),
    /// A script in a transaction that was rejected. The other tasks still run.
    Refused(Refusal),
    /// Serves the blocked commands of these keys. One of them may be `new`.
    Wake {
        keys: Vec<Bytes>,
        new: Option<WaiterId>,
    },
    /// Does what the timer with this name says.
    Timer(Bytes),
}

/// A command that lists the keys which its user may read.
pub(crate) struct Listing {
    pub(crate) name: &'static str,
    pub(crate) command: ConnectionCommand,
    pub(crate) words: Vec<Bytes>,
    pub(crate) rights: Arc<Rights>,
}

impl Task {
    /// `None` if the command lists no keys.
    pub(crate) fn listing(command: &'static Command, words: &[Bytes], rights: &Arc<Rights>) -> Option<Self> {
        let Run::Connection(of) = command.run else { return None };
        let listing =
            || Listing { name: command.name, command: of, words: words.to_vec(), rights: Arc::clone(rights) };
        of.is_listing().then(|| Self::Listing(Box::new(listing())))
    }
}

/// A command on keys, with its arguments.
pub(crate) struct Step {
    pub(crate) command: &'static Command,
    pub(crate) words: Vec<Bytes>,
    pub(crate) direct: Option<Direct>,
    /// Those of its user, if it computes keys. The others are checked before it runs.
    pub(crate) rights: Option<Arc<Rights>>,
}

impl Step {
    pub(crate) fn new(command: &'static Command, words: Vec<Bytes>) -> Self {
        Self { command, direct: Direct::of(command, &words), words, rights: None }
    }

    pub(crate) fn of_user(command: &'static Command, words: Vec<Bytes>, rights: &Arc<Rights>) -> Self {
        let rights = command.keys.are_computed().then(|| Arc::clone(rights));
        Self { rights, ..Self::new(command, words) }
    }

    pub(crate) fn run(&self, draft: &mut Draft, needs_receipt: bool, replies: &mut Vec<Reply>) {
        let reply = self.command.run_on(draft, &self.words).unwrap_or_else(|refusal| Reply::Error(refusal.0));
        let undo = needs_receipt.then(|| self.command.undo(&self.words, &reply)).flatten();
        replies.push(reply);
        replies.extend(undo.and_then(|undo| write_receipt(draft, &undo)));
    }

    /// See [`Command::wait`].
    pub(crate) fn wait(&self) -> Option<Wait> {
        self.command.wait(&self.words)
    }
}

/// Lets the commands of a draft check the keys that they compute.
pub(crate) fn caller(rights: &Arc<Rights>, is_script: bool) -> Caller {
    let rights = Arc::clone(rights);
    let may_read = move |database, key: &[u8]| rights.in_map(&map_name(database)).read().contains(key);
    Caller { may_read: Arc::new(may_read), is_script }
}

/// Stores the request that puts popped elements back. Returns the name of this receipt.
pub(crate) fn write_receipt(draft: &mut Draft, undo: &[Bytes]) -> Option<Reply> {
    let bytes = undo.iter().map(|word| RECEIPT_WORD_BYTES + word.len()).sum::<usize>();
    let name = timers::new_receipt(draft.now_ms() + (bytes / RECEIPT_BYTES_PER_MS) as u64);
    let request = [&["rpush".into(), name.clone()], undo].concat();
    command::find(&request).and_then(|command| command.run_for_receipt(draft, &request[1..])).ok()?;
    Some(Reply::Bulk(name))
}

impl Unit {
    pub(crate) fn of(task: Task) -> Self {
        let (watched, witness) = Default::default();
        Self { tasks: vec![task], watched, witness, needs_receipt: false, claim: OnceLock::new() }
    }

    /// Takes the name of its receipt from its result, if it has popped something.
    pub(crate) fn take_receipt(&self, result: &mut UnitResult) -> Option<Bytes> {
        let Ok(Some(replies)) = result else { return None };
        let has_receipt = self.needs_receipt && replies.len() > 1;
        if let Some(Reply::Bulk(name)) = replies.pop_if(|_| has_receipt) { Some(name) } else { None }
    }

    pub(crate) fn charged_to(self, claim: &Arc<Claim>) -> Self {
        Self { claim: Arc::clone(claim).into(), ..self }
    }

    /// Call this before it waits for others, which may wait for memory.
    pub(crate) fn release_memory(&self) {
        self.claim.get().inspect(|claim| claim.release());
    }

    pub(crate) async fn wait_for_memory(&self, bytes: usize) -> Result<(), MapError> {
        let claim = self.claim.get().expect("only a unit with a claim lacks memory");
        // Boxed, so that the future of other units is small.
        Box::pin(claim.wait_for(bytes)).await.map_err(MapError::Refused)
    }

    /// The request must be a command on keys.
    pub(crate) fn of_request(mut request: Request) -> Result<Self, Refusal> {
        let command = command::find(&request)?;
        request.remove(0);
        Ok(Self::of(Task::Command(Step::new(command, request))))
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.tasks.iter().filter_map(|task| if let Task::Command(step) = task { Some(step) } else { None })
    }

    /// Its direct commands, with their arguments.
    pub(crate) fn directs(&self) -> impl Iterator<Item = (Direct, &[Bytes])> {
        self.steps().filter_map(|step| Some((step.direct?, &step.words[..])))
    }

    fn scripts(&self) -> impl Iterator<Item = &ScriptCall> {
        self.tasks
            .iter()
            .filter_map(|task| if let Task::Script(call, _) = task { Some(&**call) } else { None })
    }

    /// The keys that the client has named. Scripts and `SORT` may use others.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let of_steps = self.steps().flat_map(|step| step.command.keys.of(&step.words));
        let others = self.tasks.iter().flat_map(|task| match task {
            Task::Script(call, _) => &call.keys[..],
            Task::Wake { keys, .. } => keys,
            Task::Timer(key) => std::slice::from_ref(key),
            Task::Command(_) | Task::Listing(_) | Task::Refused(_) => &[],
        });
        of_steps.chain(others).chain(self.watched.iter().map(|(key, _)| key))
    }

    /// The keys by which it finds its lane. The runs of a script that names none probably use the same ones.
    pub(crate) fn lane_keys(&self, database: usize) -> impl Iterator<Item = Key> {
        let unnamed =
            self.scripts().filter(|call| call.keys.is_empty()).map(|call| call.script.hash.as_bytes());
        self.keys().map(|key| &key[..]).chain(unnamed).map(move |key| lane_key(database, key))
    }

    pub(crate) fn names_all_keys(&self) -> bool {
        !self.tasks.iter().any(|task| {
            matches!(task, Task::Script(..) | Task::Timer(_) | Task::Command(Step { rights: Some(_), .. }))
        })
    }

    pub(crate) fn writes(&self) -> bool {
        self.tasks.iter().any(|task| match task {
            Task::Command(step) => step.command.writes_with(&step.words),
            Task::Script(call, _) => call.writes,
            Task::Wake { .. } | Task::Timer(_) => true,
            Task::Listing(_) | Task::Refused(_) => false,
        })
    }

    pub(crate) fn wakes(&self) -> bool {
        matches!(self.tasks[..], [Task::Wake { .. }])
    }

    /// Whether it only wakes commands that have run before.
    pub(crate) fn only_wakes(&self) -> bool {
        matches!(self.tasks[..], [Task::Wake { new: None, .. }])
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.scripts().next().is_some()
    }

    pub(crate) fn has_listings(&self) -> bool {
        self.tasks.iter().any(|task| matches!(task, Task::Listing(_)))
    }

    /// Whether no key that it watches has changed. The draft then depends on that.
    pub(crate) fn finds_watched_unchanged(&self, draft: &mut Draft, has_conflicted: bool) -> bool {
        if self.watched.is_empty() {
            return true;
        }
        let Some(unwritten_through) = self.witness.unwritten_through(draft.revision(), has_conflicted) else {
            return false;
        };
        let is_unchanged = self.watched.iter().all(|(key, state)| draft.is_unchanged(key, *state));
        if is_unchanged {
            let absent = self.watched.iter().filter(|(_, state)| state.is_absent());
            draft.depend_on_absence(absent.map(|(key, _)| key), unwritten_through);
        }
        is_unchanged
    }

    /// Whether it can run without reading first.
    pub(crate) fn is_direct(&self) -> bool {
        self.watched.is_empty()
            && self.tasks.iter().all(|task| matches!(task, Task::Command(step) if step.direct.is_some()))
            && self.bytes() <= DIRECT_BYTES_MAX
    }

    /// Its keys, if it is one `DEL` or `UNLINK` and nothing else.
    pub(crate) fn deleted_keys(&self) -> Option<&[Bytes]> {
        match (&self.tasks[..], &self.watched[..]) {
            ([Task::Command(Step { direct: Some(Direct::Delete), words, .. })], []) => Some(words),
            _ => None,
        }
    }

    /// Whether it only sets strings, so that it cannot conflict.
    pub(crate) fn is_blind(&self) -> bool {
        let only_puts = |task: &Task| {
            matches!(task, Task::Command(Step { direct: Some(Direct::Put { .. } | Direct::PutAll), .. }))
        };
        self.watched.is_empty() && self.tasks.iter().all(only_puts)
    }

    /// Its size, as far as the arguments tell.
    pub(crate) fn size(&self, limits: &Limits) -> Size {
        let words = self.steps().map(|step| step.words.len()).sum::<usize>();
        limits.size_of(self.keys().count(), self.bytes() + words * WORD_BYTES)
    }

    /// The memory for its arguments, as the limit of requests counts it.
    pub(crate) fn request_bytes(&self) -> usize {
        let of_scripts = self.scripts().map(|call| call.keys.len() + call.arguments.len());
        self.bytes()
            + WORD_BYTES * self.steps().map(|step| 1 + step.words.len()).chain(of_scripts).sum::<usize>()
    }

    /// About how many rows it reads, or could read in the time that it takes.
    pub(crate) fn rows(&self) -> usize {
        /// More than a thread that serves clients should read.
        const MANY: usize = 1000;
        /// A guess. A command that finds many more moves to another thread.
        const RANGE_ROWS: usize = 8;
        /// Encoding so many bytes takes as long as reading a row.
        const ROW_BYTES: usize = 16 << 10;
        const ROW_US: u128 = 16;
        let of_time = |time: Duration| usize::try_from(time.as_micros().div_ceil(ROW_US)).ok();
        let of_task = |task: &Task| match task {
            Task::Command(Step { command, words, .. }) => {
                words.len().div_ceil(2) + if command.reach == Reach::Named { 0 } else { RANGE_ROWS }
            }
            Task::Script(call, _) => call.script.expected_time().and_then(of_time).unwrap_or(MANY),
            Task::Wake { keys, .. } => keys.len(),
            Task::Listing(_) | Task::Timer(_) => MANY,
            Task::Refused(_) => 0,
        };
        self.watched.len() + self.tasks.iter().map(of_task).sum::<usize>() + self.bytes() / ROW_BYTES
    }

    /// The size of its arguments.
    pub(crate) fn bytes(&self) -> usize {
        let of_scripts = self.scripts().flat_map(|call| call.keys.iter().chain(&call.arguments));
        self.steps().flat_map(|step| &step.words).chain(of_scripts).map(Bytes::len).sum()
    }
}
