//! A Redis connection that reads replies only when asked to.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::target::{Outcome, Socket, Target, text};

pub struct Resp(BufReader<Box<dyn Socket>>);

impl Resp {
    pub(super) async fn connect(target: &Target) -> Outcome<Self> {
        Ok(Self(BufReader::new(target.dial().await?)))
    }

    /// Sends a command several times.
    pub(super) async fn send(&mut self, words: &[&[u8]], times: usize) -> Outcome<()> {
        let command = redis::Cmd::new().arg(words).get_packed_command();
        self.0.write_all(&command.repeat(times)).await.map_err(text)
    }

    /// Reads a reply, and returns the size of its strings.
    pub(super) async fn next(&mut self) -> Outcome<usize> {
        let (mut missing, mut bytes) = (1, 0);
        while missing > 0 {
            let mut line = String::new();
            self.0.read_line(&mut line).await.map_err(text)?;
            let (kind, rest) = line.trim_end().split_at_checked(1).ok_or("the connection is closed")?;
            match (kind, rest.parse::<usize>()) {
                ("-", _) => return Err(rest.to_owned()),
                ("*", Ok(count)) => missing += count,
                ("$", Ok(length)) => {
                    self.0.read_exact(&mut vec![0; length + 2]).await.map_err(text)?;
                    bytes += length;
                }
                _ => {}
            }
            missing -= 1;
        }
        Ok(bytes)
    }
}
