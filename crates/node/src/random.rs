//! Random numbers from the operating system.

use std::io;

/// Returns a random number that nobody can guess.
///
/// # Errors
/// Fails if the operating system provides no random numbers.
pub(crate) fn random_u64() -> io::Result<u64> {
    Ok(getrandom::u64()?)
}
