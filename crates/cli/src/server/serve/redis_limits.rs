//! The limits of the Redis port, for `raftmap serve` and `raftmap dev`.

use std::io;

use clap::Args;
use raftmap_node::front::ClientPortConfig;
use raftmap_redis::RedisPortOptions;

use crate::exit::Failure;

#[derive(Args, Default, PartialEq, Eq)]
pub(crate) struct RedisLimitArgs {
    /// Maximum size of a string, item, member, field value, stream entry or message of a Redis client, in bytes (1 to 62914560); use the same value on all servers [default: 16777216]
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    redis_value_bytes_max: Option<usize>,

    /// Maximum size of what a Redis command, script or transaction writes, in bytes (redis-value-bytes-max to 268435456); use the same value on all servers [default: 67108864, or a quarter of that with less than 768 MiB of memory]
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    redis_write_bytes_max: Option<usize>,

    /// Maximum number of keys that a Redis command, script or transaction reads or writes (1 to 4000000); use the same value on all servers [default: 1000000, or a quarter of that with less than 768 MiB of memory]
    #[arg(long, value_name = "COUNT", help_heading = "Limits")]
    redis_write_keys_max: Option<usize>,
}

impl RedisLimitArgs {
    pub(crate) fn check(&self, has_port: bool) -> Result<(), Failure> {
        if !has_port && *self != Self::default() {
            return Err(Failure::Usage("the limits of the Redis port require --redis-listen".to_owned()));
        }
        self.options().held_bytes_needed().map(drop).map_err(|error| Failure::Usage(error.to_string()))
    }

    /// The default options, with these limits.
    pub(crate) fn options(&self) -> RedisPortOptions {
        let mut options = RedisPortOptions::default();
        options.value_bytes_max = self.redis_value_bytes_max;
        options.write_bytes_max = self.redis_write_bytes_max;
        options.write_keys_max = self.redis_write_keys_max;
        options
    }

    /// Gives the port enough memory for the largest transaction.
    pub(crate) fn port_config(&self, config: &ClientPortConfig) -> io::Result<ClientPortConfig> {
        let held_bytes_max = config.held_bytes_max.max(self.options().held_bytes_needed()?);
        Ok(ClientPortConfig { held_bytes_max, ..config.clone() })
    }
}
