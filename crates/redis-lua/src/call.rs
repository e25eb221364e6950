//! A script, and the request to run it.

use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;
use raftmap_redis_data::refusal::Refusal;

use super::header::Header;

/// The maximum size of a script.
const SCRIPT_BYTES_MAX: usize = 1 << 20;

/// A script whose header is valid. It is not compiled yet.
#[derive(Debug)]
pub struct Script {
    /// The text that the client has sent.
    pub source: Bytes,
    /// Its name for `EVALSHA`.
    pub hash: String,
    pub(super) header: Header,
    /// The source without its header.
    pub(super) code: Bytes,
}

/// The SHA-1 hash of a script in hexadecimal, which clients use as its name.
pub fn hash(source: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, source);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

impl Script {
    /// Checks the size, and reads the header.
    pub fn parse(source: &[u8]) -> Result<Self, Refusal> {
        if source.len() > SCRIPT_BYTES_MAX {
            return Err(Refusal(format!("ERR a script is limited to {SCRIPT_BYTES_MAX} bytes").into()));
        }
        let source = Bytes::copy_from_slice(source);
        let (header, code) = Header::parse(&source)?;
        Ok(Self { hash: hash(&source), source, header, code })
    }
}

/// A script to run, with its arguments.
#[derive(Debug)]
pub struct Call {
    /// What is run.
    pub script: Arc<Script>,
    /// Its table `KEYS`.
    pub keys: Vec<Bytes>,
    /// Its table `ARGV`.
    pub arguments: Vec<Bytes>,
    /// Whether it may change keys.
    pub writes: bool,
}
