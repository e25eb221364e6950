//! A script, and the request to run it.

use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;

use super::header::Header;
use crate::refusal::Refusal;

/// The maximum size of a script.
const SCRIPT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) source: Bytes,
    pub(crate) hash: String,
    pub(super) header: Header,
    /// The source without its header.
    pub(super) code: Bytes,
}

/// The SHA-1 hash of a script in hexadecimal, which clients use as its name.
pub(super) fn hash(source: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, source);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

impl Script {
    pub(crate) fn parse(source: &[u8]) -> Result<Self, Refusal> {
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
pub(crate) struct Call {
    pub(crate) script: Arc<Script>,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) arguments: Vec<Bytes>,
    /// Whether it may change keys.
    pub(crate) writes: bool,
}
