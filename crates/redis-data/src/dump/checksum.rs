//! The checksum with which files and payloads end.

use crc::{CRC_64_REDIS, Crc, Table};

/// It covers all bytes before it, and is stored in little-endian order.
pub static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
