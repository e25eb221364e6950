//! A Redis connection that reads replies only when asked to.

#[path = "../../../../crates/cli/src/bench/stores/resp.rs"]
mod reply;

use tokio::io::{AsyncWriteExt, BufReader};

use self::reply::{Reply, read_reply};
use super::target::{Outcome, Socket, Target, text};

pub struct Resp(BufReader<Box<dyn Socket>>);

impl Resp {
    pub(crate) async fn connect(target: &Target) -> Outcome<Self> {
        Ok(Self(BufReader::new(target.dial().await?)))
    }

    /// Sends a command several times.
    pub(crate) async fn send(&mut self, words: &[&[u8]], times: usize) -> Outcome<()> {
        let command = redis::Cmd::new().arg(words).get_packed_command();
        self.0.write_all(&command.repeat(times)).await.map_err(text)
    }

    /// Reads a reply, and returns the size of its strings.
    pub(crate) async fn next(&mut self) -> Outcome<usize> {
        Ok(string_bytes(&read_reply(&mut self.0).await.map_err(text)??))
    }
}

fn string_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Bulk(Some(string)) => string.len(),
        Reply::Array(items) => items.iter().map(string_bytes).sum(),
        _ => 0,
    }
}
