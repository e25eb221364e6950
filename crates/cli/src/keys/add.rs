//! `raftmap add`.

use std::ffi::OsString;
use std::num::{IntErrorKind, ParseIntError};

use clap::Args;
use raftmap_client::Operation;
use serde_json::json;

use super::ttl::TtlArgs;
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap add visits
    raftmap add stock:17 -3";

/// Add to a number, in one atomic step
///
/// The value is a whole number in decimal digits. A key that does not exist counts as 0; one that expires keeps its expiry, unless
/// --ttl sets another. Prints the sum.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Add {
    /// The key
    #[arg(value_name = "KEY")]
    key: OsString,

    /// What to add
    #[arg(value_name = "AMOUNT", default_value_t = 1, allow_negative_numbers = true, value_parser = parse_amount)]
    amount: i64,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    ttl: TtlArgs,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

fn parse_amount(text: &str) -> Result<i64, &'static str> {
    text.parse().map_err(|error: ParseIntError| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "it does not fit in 64 bits",
        _ => "it is not a whole number",
    })
}

impl Request for Add {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let txn = to.client().await?.txn().then(Operation::add(key.clone(), self.amount));
        let added = self
            .ttl
            .get()
            .into_iter()
            .fold(txn, |txn, ttl| txn.then(Operation::extend(key.clone(), ttl)))
            .await?;
        let sum = added.results.into_iter().next().and_then(|result| result.entry).unwrap_or_default();
        let sum = String::from_utf8_lossy(&sum.value);
        // As a string, because many JSON readers lose precision above 53 bits.
        output::written(self.json, json!({ "revision": added.revision, "sum": sum }), &sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_a_whole_number_of_64_bits() {
        assert_eq!(parse_amount("-3"), Ok(-3));
        assert_eq!(parse_amount("x"), Err("it is not a whole number"));
        assert_eq!(parse_amount("9223372036854775808"), Err("it does not fit in 64 bits"));
    }
}
