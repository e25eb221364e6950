//! Skips the values and records that raftmap has no use for.

use std::io::BufRead;

use super::error::{DumpError, Result};
use super::input::Input;

/// Skips a value or the auxiliary data of a module. Returns the name that `TYPE` gives for it.
pub(super) fn module(input: &mut Input<impl BufRead>) -> Result<String> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    // Nine characters of 6 bits, then a version of 10 bits.
    let id = input.number()?;
    module_data(input)?;
    Ok((0..9).map(|at| char::from(ALPHABET[(id >> (58 - 6 * at) & 0x3f) as usize])).collect())
}

fn module_data(input: &mut Input<impl BufRead>) -> Result<()> {
    loop {
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => _ = input.number()?,
            3 => _ = input.array::<4>()?,
            4 => _ = input.array::<8>()?,
            5 => _ = input.string()?,
            _ => return Err(DumpError::Damaged("invalid data of a module")),
        }
    }
}

/// Skips what modules have attached to the next key.
pub(super) fn key_metadata(input: &mut Input<impl BufRead>) -> Result<()> {
    input.count_skipped("values that modules have attached to keys");
    input.each(|input| {
        let _class = input.array::<4>()?;
        module_data(input)
    })
}

pub(super) fn array(input: &mut Input<impl BufRead>) -> Result<String> {
    let count = input.number()?;
    if input.number()? != 0 {
        let _insert_index = input.number()?;
    }
    for _ in 0..count {
        let _index = input.number()?;
        match input.number()? {
            0 | 3 => _ = input.string()?,
            1 | 2 => _ = input.array::<8>()?,
            _ => return Err(DumpError::Damaged("invalid element in an array")),
        }
    }
    Ok("array".into())
}

/// Skips a compressed bitmap, which follows its length.
pub(super) fn bitmap(input: &mut Input<impl BufRead>) -> Result<String> {
    let (_bytes, _bits) = (input.number()?, input.string()?);
    Ok("bitmap".into())
}

/// Skips the state of a rate limit.
pub(super) fn gcra(input: &mut Input<impl BufRead>) -> Result<String> {
    input.number().map(|_time| "gcra".into())
}

/// Skips Valkey's paths, each of which has fields and values.
pub(super) fn path_hash(input: &mut Input<impl BufRead>) -> Result<String> {
    input.each(|input| {
        let _path = input.string()?;
        input.each(|input| input.string().and_then(|_field| input.string()).map(drop))
    })?;
    Ok("pathhash".into())
}
