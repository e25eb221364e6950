//! `SCRIPT`, and finding the script of `EVAL` and `EVALSHA`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Command, ConnectionCommand as Of, Outcome, Run, is};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::{OK, Reply};
use raftmap_redis_data::request::Request;
use raftmap_redis_lua::{self as script, Script, ScriptCall};

use super::Connection;
use super::queued::{Keyless, KeylessCommands};

const NO_SCRIPT: Refusal = Refusal::new("NOSCRIPT No matching script. Please use EVAL.");

/// Checks the argument of commands that delete everything: `ASYNC` or `SYNC`, which behave the same here.
pub(super) fn check_mode(words: &[Bytes]) -> Result<(), Refusal> {
    match words {
        [] => Ok(()),
        [mode] if is(mode, "ASYNC") || is(mode, "SYNC") => Ok(()),
        _ => Err(SYNTAX),
    }
}

impl Connection<'_> {
    /// The hashes in a batch's `EVALSHA` whose scripts this server lacks. One request to the others serves them all.
    pub(super) fn missing_scripts(&self, requests: &[Request]) -> BTreeSet<Bytes> {
        let is_by_hash = |request: &&Request| is(&request[0], "EVALSHA") || is(&request[0], "EVALSHA_RO");
        self.missing(requests.iter().filter(is_by_hash).filter_map(|request| request.get(1)))
    }

    fn missing<'h>(&self, hashes: impl Iterator<Item = &'h Bytes>) -> BTreeSet<Bytes> {
        let mut missing = BTreeSet::new();
        for hash in hashes.filter(|hash| self.shared.server.scripts.lacks(hash)) {
            missing.insert(hash.to_ascii_lowercase().into());
        }
        missing
    }

    pub(super) async fn fetch_scripts(&self, hashes: BTreeSet<Bytes>) {
        let server = &self.shared.server;
        if self.accepted.rights().is_ok()
            && !server.is_sentinel()
            && server.cluster.check_ready().await.is_ok()
        {
            self.shared.mesh.joined().await;
            self.shared.mesh.fetch_scripts(server, hashes).await;
        }
    }

    /// The call that `EVAL` or a similar command makes.
    pub(super) fn script_call(&mut self, of: Of, words: &[Bytes]) -> Result<ScriptCall, Refusal> {
        let server = &self.shared.server;
        if matches!(of, Of::EvalSha | Of::EvalShaReadOnly) {
            return script::call_of(server.scripts.find(&words[0]).ok_or(NO_SCRIPT)?, of, words);
        }
        let (script, new) =
            server.scripts.add_evaluated(&words[0], || self.accepted.user_number(), server.clock.now_ms())?;
        if let Some(batch) = new {
            self.shared_script = Some(self.shared.mesh.share_scripts(batch));
        }
        script::call_of(script, of, words)
    }

    /// Runs the `SCRIPT` commands of a transaction, and returns the calls of its scripts. Both are done in the order of
    /// the commands, since one may load or flush the script of the next.
    pub(super) async fn script_calls(
        &mut self,
        steps: &[(&'static Command, Vec<Bytes>)],
        others: &mut KeylessCommands,
        rights: &Rights,
    ) -> Vec<Result<ScriptCall, Refusal>> {
        let (mut others, mut calls) = (others.iter_mut().peekable(), Vec::new());
        for index in 0..=steps.len() {
            while let Some((_, other)) = others.next_if(|(before, _)| *before == index) {
                if let Keyless::Command(Of::Script, words) = other {
                    let help = Of::Script.help(words);
                    *other = Keyless::Done(match help {
                        Some(help) => Ok(help),
                        None => Box::pin(self.script(words, rights)).await,
                    });
                }
            }
            if let Some((command, words)) = steps.get(index)
                && let Run::Connection(of) = command.run
                && of.is_script()
            {
                calls.push(self.script_call(of, words));
                tokio::task::coop::consume_budget().await;
            }
        }
        calls
    }

    /// `SCRIPT`.
    pub(super) async fn script(&self, words: &[Bytes], rights: &Rights) -> Outcome {
        let (server, mesh) = (&self.shared.server, &self.shared.mesh);
        server.cluster.check_ready().await?;
        mesh.joined().await;
        match words {
            [load, source] if is(load, "LOAD") => {
                let script = Arc::new(Script::parse(source)?);
                script::check(source)?;
                let hash = Reply::text(script.hash.clone());
                let batch =
                    server.scripts.add(script, true, self.accepted.user_number(), server.clock.now_ms());
                mesh.share_scripts(batch).wait().await;
                Ok(hash)
            }
            [exists, hashes @ ..] if is(exists, "EXISTS") && !hashes.is_empty() => {
                mesh.fetch_scripts(server, self.missing(hashes.iter())).await;
                Ok(Reply::Array(
                    hashes.iter().map(|hash| Reply::bool(server.scripts.find(hash).is_some())).collect(),
                ))
            }
            [flush, mode @ ..] if is(flush, "FLUSH") => {
                check_mode(mode)?;
                self.act_on_server(rights, "SCRIPT FLUSH", "")?;
                mesh.flush_scripts(server).await;
                Ok(OK)
            }
            [kill] if is(kill, "KILL") => Err(Refusal("NOTBUSY No scripts in execution right now.".into())),
            _ => Err(SYNTAX),
        }
    }
}
