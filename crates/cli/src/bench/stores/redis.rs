//! Puts and gets on Redis and Valkey. A put counts once the primary and a replica have synced it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use clap::ValueEnum;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::error::StoreError;
use super::resp::{Reply, read_reply};

/// How many primaries and replicas must sync a write, and how long that may take, in milliseconds.
const PRIMARIES: &[u8] = b"1";
const REPLICAS: &[u8] = b"1";
const WAIT_MS: &[u8] = b"10000";

/// The command of a put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum RedisWrite {
    /// SET key value
    #[default]
    Set,
    /// SET key value EX 3600
    SetEx,
    /// INCR of a counter for each key
    Incr,
    /// HSET of one hash, with each key as a field
    Hset,
    /// ZADD to one sorted set, with each key as a member, and a random score
    Zadd,
}

impl RedisWrite {
    fn append(self, out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
        match self {
            Self::Set => command(out, &[b"SET", key, value]),
            Self::SetEx => command(out, &[b"SET", key, value, b"EX", b"3600"]),
            Self::Incr => command(out, &[b"INCR", &[key, b"/count"].concat()]),
            Self::Hset => command(out, &[b"HSET", b"rbench/hash", key, value]),
            Self::Zadd => {
                command(out, &[b"ZADD", b"rbench/sorted", fastrand::u32(..).to_string().as_bytes(), key])
            }
        }
    }
}

/// A connection to Redis for one caller.
pub(crate) struct Redis {
    server: String,
    write: RedisWrite,
    stream: BufReader<TcpStream>,
    out: Vec<u8>,
    request_timeout: Duration,
    /// When the replies to the last commands are due.
    deadline: Instant,
}

impl Redis {
    /// Connects to a primary.
    ///
    /// # Errors
    /// If the connection fails.
    pub(crate) async fn connect(
        server: &str,
        write: RedisWrite,
        request_timeout: Duration,
    ) -> Result<Self, StoreError> {
        let failed = |source| StoreError::Connection { server: server.to_owned(), source };
        let stream = TcpStream::connect(server).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        Ok(Self {
            server: server.to_owned(),
            write,
            stream: BufReader::new(stream),
            out: Vec::new(),
            request_timeout,
            deadline: Instant::now(),
        })
    }

    /// Sets `key` to `value`, and waits until the primary and a replica have synced it.
    ///
    /// # Errors
    /// If Redis returns an error, no replica has synced the write in time, or the connection is lost.
    pub(crate) async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.write.append(&mut self.out, key, value);
        self.send_and_sync(1).await
    }

    /// Sets several keys with one command each, and waits until the primary and a replica have synced all of them.
    ///
    /// # Errors
    /// Like [`Self::put`].
    pub(crate) async fn put_each(&mut self, entries: &[(Bytes, Bytes)]) -> Result<(), StoreError> {
        for (key, value) in entries {
            self.write.append(&mut self.out, key, value);
        }
        self.send_and_sync(entries.len()).await
    }

    /// Sets several keys with one command, and waits until the primary and a replica have synced them.
    ///
    /// # Errors
    /// Like [`Self::put`].
    pub(crate) async fn put_many(&mut self, entries: &[(Bytes, Bytes)]) -> Result<(), StoreError> {
        let words: Vec<&[u8]> = std::iter::once(&b"MSET"[..])
            .chain(entries.iter().flat_map(|(key, value)| [key.as_ref(), value.as_ref()]))
            .collect();
        command(&mut self.out, &words);
        self.send_and_sync(1).await
    }

    /// Sends the buffered commands, which contain `writes` writes, and waits for the sync.
    async fn send_and_sync(&mut self, writes: usize) -> Result<(), StoreError> {
        // A replica reports a synced write only when it is asked for its progress again, or in its regular report each
        // second. WAIT asks once, WAITAOF a second time.
        command(&mut self.out, &[b"WAIT", REPLICAS, WAIT_MS]);
        command(&mut self.out, &[b"WAITAOF", PRIMARIES, REPLICAS, WAIT_MS]);
        self.send().await?;
        // Read all replies even after an error, because the next call would otherwise read them.
        let mut set = Ok(Reply::Status("OK".to_owned()));
        for _ in 0..writes {
            let reply = self.reply().await?;
            if set.as_ref().is_ok_and(is_ok) {
                set = reply;
            }
        }
        let (_waited, synced) = (self.reply().await?, self.reply().await?);
        match (set.map_err(StoreError::Redis)?, synced.map_err(StoreError::WaitAof)?) {
            (set, Reply::Array(synced)) if is_ok(&set) => match synced[..] {
                // How many primaries and replicas have synced.
                [Reply::Integer(1..), Reply::Integer(1..)] => Ok(()),
                [Reply::Integer(_), Reply::Integer(_)] => {
                    Err(StoreError::Redis("no replica has synced the write in time".to_owned()))
                }
                _ => Err(unexpected(&synced)),
            },
            other => Err(unexpected(&other)),
        }
    }

    /// Reads `key`. Returns whether it exists.
    ///
    /// # Errors
    /// If Redis returns an error or the connection is lost.
    pub(crate) async fn get(&mut self, key: &[u8]) -> Result<bool, StoreError> {
        command(&mut self.out, &[b"GET", key]);
        self.send().await?;
        value(self.reply().await?)
    }

    /// Reads several keys with one command each.
    ///
    /// # Errors
    /// Like [`Self::get`].
    pub(crate) async fn get_each(&mut self, keys: &[Bytes]) -> Result<(), StoreError> {
        for key in keys {
            command(&mut self.out, &[b"GET", key]);
        }
        self.send().await?;
        let mut read = Ok(true);
        for _ in keys {
            let reply = self.reply().await?;
            read = read.and_then(|_| value(reply));
        }
        read.map(drop)
    }

    async fn send(&mut self) -> Result<(), StoreError> {
        self.deadline = Instant::now() + self.request_timeout;
        let sent = timeout_at(self.deadline, self.stream.write_all(&self.out)).await;
        self.out.clear();
        let Ok(sent) = sent else { return Err(self.give_up().await) };
        sent.map_err(|source| self.broken(source))
    }

    /// Reads one reply, which may be an error.
    async fn reply(&mut self) -> Result<Result<Reply, String>, StoreError> {
        let Ok(reply) = timeout_at(self.deadline, read_reply(&mut self.stream)).await else {
            return Err(self.give_up().await);
        };
        reply.map_err(|source| self.broken(source))
    }

    /// Ends the connection, because a late reply would count for the next command.
    async fn give_up(&mut self) -> StoreError {
        // If this fails, the connection has ended already.
        let _ = self.stream.shutdown().await;
        StoreError::Timeout(self.request_timeout)
    }

    fn broken(&self, source: io::Error) -> StoreError {
        StoreError::Connection { server: self.server.clone(), source }
    }
}

fn is_ok(reply: &Reply) -> bool {
    matches!(reply, Reply::Status(ok) if ok == "OK") || matches!(reply, Reply::Integer(_))
}

/// Whether the reply to a `GET` has a value.
fn value(reply: Result<Reply, String>) -> Result<bool, StoreError> {
    match reply.map_err(StoreError::Redis)? {
        Reply::Bulk(value) => Ok(value.is_some()),
        other => Err(unexpected(&other)),
    }
}

fn unexpected(answer: &impl std::fmt::Debug) -> StoreError {
    StoreError::Redis(format!("unexpected response: {answer:?}"))
}

/// Appends a command, which is an array of byte strings.
fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    let bytes = words.iter().map(|word| word.len()).sum();
    redis::Cmd::with_capacity(words.len(), bytes).arg(words).write_packed_command(out);
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn read(bytes: &[u8]) -> io::Result<Result<Reply, String>> {
        read_reply(&mut BufReader::new(bytes)).await
    }

    #[test]
    fn a_command_is_an_array_of_byte_strings() {
        let mut out = Vec::new();
        command(&mut out, &[b"SET", b"k", b"a\r\nb"]);
        assert_eq!(&out[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n");
    }

    #[tokio::test]
    async fn replies_of_each_kind_are_parsed() {
        assert_eq!(read(b"+OK\r\n").await.unwrap(), Ok(Reply::Status("OK".to_owned())));
        assert_eq!(read(b":-7\r\n").await.unwrap(), Ok(Reply::Integer(-7)));
        assert_eq!(
            read(b"*2\r\n:1\r\n:0\r\n").await.unwrap(),
            Ok(Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]))
        );
        assert_eq!(read(b"$-1\r\n").await.unwrap(), Ok(Reply::Bulk(None)));
        assert_eq!(read(b"$4\r\na\r\nb\r\n").await.unwrap(), Ok(Reply::Bulk(Some(b"a\r\nb".to_vec()))));
        assert_eq!(read(b"-READONLY no\r\n").await.unwrap(), Err("READONLY no".to_owned()));
    }

    #[tokio::test]
    async fn invalid_replies_are_errors() {
        for bytes in [&b""[..], b"+OK", b"\r\n", b"?\r\n", b":x\r\n", b"$x\r\n", b"*2\r\n:1\r\n", b"*3\r\n"] {
            assert!(read(bytes).await.is_err(), "{bytes:?}");
        }
    }

    /// Puts a key to a server that sends these replies.
    async fn put(responses: &'static [u8]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap().to_string();
        let responded = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(responses).await.unwrap();
            stream
        });
        let put = Redis::connect(&server, RedisWrite::Set, Duration::from_secs(60))
            .await
            .unwrap()
            .put(b"k", b"v")
            .await;
        drop(responded.await.unwrap());
        put.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_put_counts_once_the_primary_and_a_replica_have_synced_it() {
        assert_eq!(put(b"+OK\r\n:1\r\n*2\r\n:1\r\n:2\r\n").await, Ok(()));
        let late = put(b"+OK\r\n:0\r\n*2\r\n:1\r\n:0\r\n").await.unwrap_err();
        assert!(late.contains("no replica has synced"), "{late}");
        let old = put(b"+OK\r\n:1\r\n-ERR unknown command 'WAITAOF'\r\n").await.unwrap_err();
        assert!(old.contains("Redis 7.2") && old.contains("unknown command"), "{old}");
    }
}
