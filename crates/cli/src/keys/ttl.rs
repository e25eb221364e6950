//! The options that set a time to live.

use std::time::Duration;

use clap::Args;
use raftmap::text::parse_ttl;

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct TtlArgs {
    /// Time from now after which the key expires, such as 90s, 15m, 1h or 7d [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,

    /// The same, in milliseconds
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    ttl_ms: Option<u64>,
}

impl TtlArgs {
    pub(crate) fn get(&self) -> Option<Duration> {
        self.ttl.or(self.ttl_ms.map(Duration::from_millis))
    }
}
