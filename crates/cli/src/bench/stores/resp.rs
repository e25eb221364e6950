//! Reads Redis replies (RESP 2) from an asynchronous stream. `raftmap-torture` and the end-to-end tests include this file.
//!
//! The `redis` library parses such streams only with its whole asynchronous client, which the program does not build.

use std::io;

use tokio::io::{AsyncBufReadExt, AsyncReadExt};

/// A reply that is not an error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Integer(i64),
    /// `None` for a null reply, such as that for a missing key.
    Bulk(Option<Vec<u8>>),
    Array(Vec<Reply>),
}

/// Reads one reply. The inner error is the text of an error reply, or of the first one in an array.
///
/// # Errors
/// If the stream fails, ends, or does not contain a reply.
pub(crate) async fn read_reply(
    stream: &mut (impl AsyncBufReadExt + Unpin),
) -> io::Result<Result<Reply, String>> {
    let mut line = String::new();
    if stream.read_line(&mut line).await? == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection is closed"));
    }
    let malformed =
        || io::Error::new(io::ErrorKind::InvalidData, format!("{line:?} is not a Redis response"));
    let (kind, rest) =
        line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1)).ok_or_else(malformed)?;
    let length = || rest.parse::<u32>().map_err(|_| malformed());
    Ok(match kind {
        "+" => Ok(Reply::Status(rest.to_owned())),
        "-" => Err(rest.to_owned()),
        ":" => Ok(Reply::Integer(rest.parse().map_err(|_| malformed())?)),
        "$" | "*" if rest == "-1" => Ok(Reply::Bulk(None)),
        "$" => {
            let mut value = vec![0; length()? as usize];
            stream.read_exact(&mut value).await?;
            let _line_break = stream.read_u16().await?;
            Ok(Reply::Bulk(Some(value)))
        }
        "*" => {
            let mut items = Vec::new();
            for _ in 0..length()? {
                items.push(Box::pin(read_reply(stream)).await?);
            }
            items.into_iter().collect::<Result<_, _>>().map(Reply::Array)
        }
        _ => return Err(malformed()),
    })
}
