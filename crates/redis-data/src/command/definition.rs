//! What a command is: its properties, and how it runs.

use bytes::Bytes;

use super::connection::ConnectionCommand;
use super::key_positions::Keys;
use super::words::is;
use crate::draft::{Draft, Effect};
use crate::limits::CHANGED_KEY_BYTES;
use crate::memory::meter;
use crate::refusal::Refusal;
use crate::reply::Reply;

/// A command with more arguments claims memory before it runs.
const FEW_WORDS_MAX: usize = 1000;

/// The result of a command.
pub type Outcome = Result<Reply, Refusal>;

/// A command with its properties.
#[derive(Debug)]
pub struct Command {
    pub name: &'static str,
    /// The number of words, including the name. If negative, the minimum number.
    pub arity: i64,
    pub keys: Keys,
    /// Whether it may change keys.
    pub writes: bool,
    /// Whether it may need more memory.
    pub grows: bool,
    pub reach: Reach,
    pub run: Run,
}

/// How much of its keys a command may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// What its arguments name.
    Named,
    /// About as many elements as it returns, which the [`meter`] counts.
    Returned,
    /// Everything, however short its reply is.
    Whole,
}

impl Command {
    #[inline]
    pub fn publishes(&self) -> bool {
        matches!(self.name, "publish" | "spublish")
    }

    /// Whether it may change keys with these arguments. `SORT` without `STORE` does not.
    #[inline]
    pub fn writes_with(&self, words: &[Bytes]) -> bool {
        self.writes && (self.keys.only_read() == 0 || self.keys.of(words).count() > self.keys.only_read())
    }

    /// Whether it stores its arguments. `RESTORE` and `SORT` do not: they count the elements that they add.
    #[inline]
    fn stores_arguments(&self) -> bool {
        self.grows && !matches!(self.name, "restore" | "restore-asking" | "sort")
    }

    /// Whether `maxmemory` refuses it. That includes some commands that store none of their arguments as values.
    #[inline]
    pub fn needs_memory(&self, words: &[Bytes]) -> bool {
        let creates = |word: &Bytes| is(word, "CREATE") || is(word, "CREATECONSUMER");
        self.grows || self.name == "xsetid" || (self.name == "xgroup" && words.first().is_some_and(creates))
    }

    /// Whether its "keys" are channels.
    #[inline]
    pub fn names_channels(&self) -> bool {
        self.publishes() || matches!(self.run, Run::Connection(of) if of.changes_subscriptions())
    }

    fn effect(&self, words: &[Bytes]) -> Effect {
        match self.name {
            _ if !self.writes_with(words) => Effect::Reads,
            _ if self.grows => Effect::Adds,
            "expire" | "expireat" | "pexpire" | "pexpireat" | "persist" | "getex" | "rename" | "renamenx"
            | "publish" | "spublish" => Effect::Rewrites,
            "xgroup" if is(&words[0], "DESTROY") || is(&words[0], "DELCONSUMER") => Effect::Removes,
            // Redis allows these when its memory is full, although they can add a little.
            "hgetex" | "smove" | "xautoclaim" | "xclaim" | "xgroup" | "xreadgroup" => Effect::Adds,
            _ => Effect::Removes,
        }
    }

    /// The size of the largest argument that it may store or publish. Other commands can name a member of any size, so
    /// that it can still be removed after the limit was lowered.
    #[inline]
    pub fn largest_value(&self, words: &[Bytes]) -> usize {
        let is_script = matches!(self.run, Run::Connection(of) if of.is_script());
        let has_values = self.stores_arguments() || is_script || self.publishes();
        if has_values { words.iter().skip(1).map(Bytes::len).max().unwrap_or(0) } else { 0 }
    }

    /// Runs a command on keys with its arguments.
    pub fn run_on(&self, draft: &mut Draft, words: &[Bytes]) -> Outcome {
        draft.limits().check_value(self.largest_value(words))?;
        let adding_bytes =
            if self.stores_arguments() { words.iter().skip(1).map(Bytes::len).sum() } else { 0 };
        let outcome = self.run_counted(draft, (self.effect(words), adding_bytes), words);
        if !draft.is_retry() {
            self.count_lookups(draft, words, &outcome);
        }
        outcome
    }

    /// Counts the hits and misses of a command that has run, for `INFO`.
    fn count_lookups(&self, draft: &mut Draft, words: &[Bytes], outcome: &Outcome) {
        match self.name {
            "getdel" | "getex" | "getset" => draft.count_lookup(!outcome.as_ref().is_ok_and(Reply::is_null)),
            name if self.writes || name == "memory" => {}
            _ => {
                for key in self.keys.of(words) {
                    draft.has_found(key).into_iter().for_each(|is_hit| draft.count_lookup(is_hit));
                }
            }
        }
    }

    /// Runs a command of a script or a transaction. If it meets a limit that Redis does not have, they fail as a whole:
    /// their authors do not expect that error, and may have popped a job already.
    pub fn run_as_part(&self, draft: &mut Draft, words: &[Bytes]) -> Outcome {
        self.run_on(draft, words).inspect_err(|refusal| {
            if draft.limits().have_caused(refusal) {
                draft.refuse(refusal.clone());
            }
        })
    }

    /// Runs a command that moves popped elements into a receipt, or back. That belongs to their removal, so it has no
    /// limits.
    pub fn run_for_receipt(&self, draft: &mut Draft, words: &[Bytes]) -> Outcome {
        draft.with_timers(|draft| self.run_counted(draft, (Effect::Removes, 0), words))
    }

    fn run_counted(&self, draft: &mut Draft, counted: (Effect, usize), words: &[Bytes]) -> Outcome {
        let Run::Draft(run) = self.run else { unreachable!("a connection runs its own commands") };
        if words.len() > FEW_WORDS_MAX {
            // Unlike changes of members, those of keys and of a stream's entries do not stop when memory is short.
            let names_entries = matches!(self.name, "xack" | "xclaim" | "xdel");
            meter::expect(
                CHANGED_KEY_BYTES * if names_entries { words.len() } else { self.keys.of(words).count() },
            )?;
        }
        meter::expect_elements(words.len())?;
        if self.reach == Reach::Whole && !self.keys.of(words).all(|key| draft.is_small(key)) {
            meter::need_thread()?;
        }
        draft.run_command(counted, words, run)
    }
}

/// How a command runs.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// On a draft, with its arguments.
    Draft(fn(&mut Draft, &[Bytes]) -> Outcome),
    /// On the connection that received it.
    Connection(ConnectionCommand),
}
