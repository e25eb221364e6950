//! Why a file cannot be converted.

use std::io;

pub(super) const NOT_UTF8: &str = "invalid text: save the file as UTF-8";

/// Why a file cannot be converted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForeignError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Csv(#[from] ::csv::Error),
    #[error("not the expected JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error(
        "line {0}: the first row must name the columns `key` and `value`, and may name `expires_at_ms`; {1}"
    )]
    Header(u64, String),
    #[error("line {0}: {1}")]
    Line(u64, String),
    #[error("it has keys without values: export the values, too, or use --empty-values if all are empty")]
    NoValues,
    #[error("{0}")]
    Unusable(String),
}

impl ForeignError {
    /// Whether the message begins with the number of a line.
    pub(crate) fn has_line(&self) -> bool {
        matches!(self, Self::Header(..) | Self::Line(..))
    }
}
