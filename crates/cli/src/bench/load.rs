//! The settings of a load.

use std::str::FromStr;
use std::time::Duration;

use super::keys::Distribution;

/// How many clients send which requests, and for how long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) clients: u16,
    pub(super) connections: u16,
    pub(super) warm_up: Duration,
    pub(super) measured: Duration,
    pub(super) value_bytes: u32,
    pub(super) keys: u32,
    pub(super) distribution: Distribution,
    pub(super) mix: Mix,
    /// How many requests a client sends at once.
    pub(super) pipeline: u16,
    /// Requests per second of all clients together; `None` for as many as possible.
    pub(super) rate: Option<f64>,
    /// Whether to show the progress on standard error, if that is a terminal.
    pub(super) progress: bool,
}

/// The percentage of gets. All other requests are puts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mix {
    pub(super) gets_percent: u8,
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed =
            || format!("{text:?}: use put, get, or the percentages of gets and puts, for example 90/10");
        match text {
            "put" => return Ok(Self { gets_percent: 0 }),
            "get" => return Ok(Self { gets_percent: 100 }),
            _ => {}
        }
        let (gets, puts) = text.split_once('/').ok_or_else(malformed)?;
        let percent = |text: &str| text.parse().ok().filter(|percent: &u8| *percent <= 100);
        match (percent(gets), percent(puts)) {
            (Some(gets), Some(puts)) if gets + puts == 100 => Ok(Self { gets_percent: gets }),
            _ => Err(malformed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_is_put_get_or_two_percentages() {
        for (text, gets_percent) in [("put", 0), ("get", 100), ("90/10", 90), ("0/100", 0)] {
            assert_eq!(text.parse(), Ok(Mix { gets_percent }));
        }
        for text in ["", "puts", "90", "90/20", "200/100", "-1/101", "90/10/0"] {
            assert!(text.parse::<Mix>().is_err(), "{text}");
        }
    }
}
