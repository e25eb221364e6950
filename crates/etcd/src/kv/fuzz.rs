//! Decodes and checks arbitrary input as the port does, for `raftmap-fuzz`.

use bytes::Bytes;
use raftmap_state::validate::RequestLimits;
use raftmap_state::versioned::Request;

use super::{Operation, duplicates};
use crate::encoding::format::Format;
use crate::error::Error;

/// The request for the state machine, if the port accepts `bytes`. The first byte selects the format and the method.
pub fn fuzz_request(bytes: &[u8]) -> Option<Request> {
    let (kind, message) = bytes.split_first()?;
    let format = if kind & 1 == 0 { Format::Grpc } else { Format::Json };
    decode(format, kind >> 1, Bytes::copy_from_slice(message)).ok()
}

fn decode(format: Format, method: u8, message: Bytes) -> Result<Request, Error> {
    let operation = match method % 4 {
        0 => Operation::txn(format.decode(message)?),
        1 => Operation::range(format.decode(message)?),
        2 => Operation::put(format.decode(message)?),
        _ => Operation::delete(format.decode(message)?),
    }?;
    let limits = RequestLimits::default();
    operation.check_limits(&limits, None)?;
    duplicates::check(&operation)?;
    let request = Request::Txn(operation.to_txn());
    limits.check_versioned(&request)?;
    Ok(request)
}
