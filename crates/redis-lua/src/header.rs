//! The first line of a script for Redis 7: `#!lua flags=no-writes`.

use bytes::Bytes;
use raftmap_redis_data::refusal::Refusal;

/// What a script declares about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// Whether there is such a line.
    pub(super) is_present: bool,
    pub(super) is_read_only: bool,
    /// Whether commands that need memory may run although the limit is exceeded.
    pub(super) allows_oom: bool,
}

/// The flags of Redis. Those without an effect are about replicas and clusters, which scripts do not notice here.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

impl Header {
    /// Splits a script into its header and its code, which begins with a line break if there is a header. This
    /// preserves the line numbers.
    pub(super) fn parse(source: &Bytes) -> Result<(Self, Bytes), Refusal> {
        let refused = |reason: String| Err(Refusal(format!("ERR {reason}").into()));
        if !source.starts_with(b"#!") {
            return Ok((Self::default(), source.clone()));
        }
        let Some(end) = source.iter().position(|byte| *byte == b'\n') else {
            return refused("Invalid script shebang".to_owned());
        };
        let line = String::from_utf8_lossy(&source[..end]).into_owned();
        let mut words = line.split_ascii_whitespace();
        let engine = words.next().unwrap_or_default();
        if engine != "#!lua" {
            return refused(format!("Unexpected engine in script shebang: {engine}"));
        }
        let mut header = Self { is_present: true, ..Self::default() };
        for word in words {
            let Some(flags) = word.strip_prefix("flags=") else {
                return refused(format!("Unknown lua shebang option: {word}"));
            };
            for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
                if !FLAGS.contains(&flag) {
                    return refused(format!("Unexpected flag in script shebang: {flag}"));
                }
                header.is_read_only |= flag == "no-writes";
                header.allows_oom |= flag == "allow-oom";
            }
        }
        Ok((header, source.slice(end..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_validated_and_line_numbers_are_preserved() {
        let parse = |text: &'static str| Header::parse(&Bytes::from_static(text.as_bytes()));
        assert_eq!(parse("return 1"), Ok((Header::default(), "return 1".into())));
        let header = Header { is_present: true, is_read_only: true, allows_oom: false };
        assert_eq!(parse("#!lua flags=no-writes,no-cluster\nreturn 1"), Ok((header, "\nreturn 1".into())));
        for (text, reason) in [
            ("#!lua return 1", "ERR Invalid script shebang"),
            ("#!python\n", "ERR Unexpected engine in script shebang: #!python"),
            ("#!lua name=a\n", "ERR Unknown lua shebang option: name=a"),
            ("#!lua flags=fast\n", "ERR Unexpected flag in script shebang: fast"),
        ] {
            assert_eq!(parse(text).unwrap_err().0, reason);
        }
    }
}
