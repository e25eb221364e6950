//! Checks the settings of a node, and finds those that limit each other. `raftmap config check` and each start use it.

use raftmap_log::{Disk, RealDisk};
use raftmap_state::limits::{ANSWER_BASE_BYTES, RESULT_BYTES};
use raftmap_state::validate::{KEY_BYTES_CEILING, VALUE_BYTES_CEILING};

use super::config::NodeConfig;

/// The highest limit for requests whose memory and time are tested.
const REQUEST_BYTES_TESTED: usize = 32 << 20;

/// Election timeout, in milliseconds, above which a warning is given: the cluster would have no leader for minutes
/// after each failure.
const ELECTION_TIMEOUT_WARNING_MS: u128 = 60_000;

/// Why a node cannot start with its settings, or could not accept writes. Messages use the option names of `raftmap
/// serve`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// No request could succeed with this value.
    #[error("{name} is {value}: set it to at least {min}")]
    TooSmall {
        /// The name of the setting.
        name: &'static str,
        /// Its value.
        value: u64,
        /// The minimum.
        min: u64,
    },
    /// Followers would start an election between two heartbeats.
    #[error(
        "election-timeout-ms is {election_ms}, less than twice heartbeat-ms, which is {heartbeat_ms}: set election-timeout-ms to at \
         least {}, or lower heartbeat-ms", heartbeat_ms.saturating_mul(2)
    )]
    Election {
        /// The election timeout.
        election_ms: u128,
        /// The interval between heartbeats.
        heartbeat_ms: u128,
    },
    /// The log settings are invalid.
    #[error("{0}")]
    Log(String),
}

impl NodeConfig {
    /// Checks the settings. Returns warnings about settings that have no effect because another one is smaller.
    ///
    /// # Errors
    /// Fails if a node could not start, or could not accept writes.
    pub fn check(&self) -> Result<Vec<String>, SettingsError> {
        let limits = &self.limits;
        at_least(1, "key-bytes-max", limits.key_bytes_max as u64)?;
        at_least(1, "request-bytes-max", limits.request_bytes_max as u64)?;
        at_least(ANSWER_BASE_BYTES, "answer-bytes-max", limits.answer_bytes_max.into())?;
        at_least(1, "operations-max", limits.operations_max as u64)?;
        at_least(1, "requests-max", self.requests_max as u64)?;
        if self.ticks(self.election_timeout) < self.ticks(self.heartbeat).saturating_mul(2) {
            let (election_ms, heartbeat_ms) = (self.election_timeout.as_millis(), self.heartbeat.as_millis());
            return Err(SettingsError::Election { election_ms, heartbeat_ms });
        }
        self.log.check().map_err(SettingsError::Log)?;
        let warnings = [self.check_sizes(), self.check_log(), self.check_timing(), self.check_space()];
        Ok(warnings.into_iter().flatten().collect())
    }

    /// Warnings about the sizes of keys, values, requests and responses.
    fn check_sizes(&self) -> Vec<String> {
        let limits = &self.limits;
        let (key, value) = (limits.key_bytes_max, limits.value_bytes_max);
        let (request, answer) = (limits.request_bytes_max, u64::from(limits.answer_bytes_max));
        let mut warnings = Vec::new();
        if key > KEY_BYTES_CEILING {
            warnings
                .push(format!("key-bytes-max is {key}, but no key can be larger than {KEY_BYTES_CEILING}"));
        }
        if value == 0 {
            warnings.push("value-bytes-max is 0: only empty values can be stored".to_owned());
        }
        if request > REQUEST_BYTES_TESTED {
            warnings.push(format!(
                "request-bytes-max is {request}, but requests above {REQUEST_BYTES_TESTED} can time out or lack memory: set request-bytes-max to at most that"
            ));
        }
        // `stored` is the size of the largest key-value pair that can be stored.
        let key = key.min(KEY_BYTES_CEILING);
        let stored = key.saturating_add(value.min(VALUE_BYTES_CEILING));
        if stored > request {
            let fitting = request.saturating_sub(key);
            let or = if request < REQUEST_BYTES_TESTED {
                format!(
                    ", or raise request-bytes-max (in place of etcd: max-request-bytes) up to {REQUEST_BYTES_TESTED}"
                )
            } else {
                String::new()
            };
            warnings.push(format!(
                "key-bytes-max and value-bytes-max allow {stored} together, but a request can have {request}: lower value-bytes-max to \
                 {fitting}{or}"
            ));
        }
        let read = stored.min(request) as u64 + ANSWER_BASE_BYTES + RESULT_BYTES;
        if read > answer {
            warnings.push(format!(
                "answer-bytes-max is {answer}: transactions cannot read or replace the largest values; raise it to {read}, or lower value-bytes-max"
            ));
        }
        warnings
    }

    fn check_log(&self) -> Vec<String> {
        let (start_mib, max_mib) = (self.compaction.start_bytes >> 20, self.compaction.max_bytes >> 20);
        // 0 stands for a fraction of the disk.
        let is_short = (1..self.compaction.start_bytes).contains(&self.compaction.max_bytes);
        let warning = || {
            format!(
                "log-max-mib is {max_mib}, less than log-mib, and counts as that: set it to at least {start_mib}"
            )
        };
        is_short.then(warning).into_iter().collect()
    }

    fn check_timing(&self) -> Vec<String> {
        let election_ms = self.election_timeout.as_millis();
        let warning = || {
            format!(
                "election-timeout-ms is {election_ms}: when the leader fails, writes wait at least as long for the next one"
            )
        };
        (election_ms > ELECTION_TIMEOUT_WARNING_MS).then(warning).into_iter().collect()
    }

    /// Warnings about the disk of the data directory, which may not exist yet.
    fn check_space(&self) -> Vec<String> {
        let space = self.data_dir.ancestors().find_map(|folder| RealDisk.space(folder).ok());
        let (reserve_mib, free_mib) =
            (self.space_reserve_bytes >> 20, space.map_or(u64::MAX, |space| space.free_bytes >> 20));
        let warning = || {
            format!(
                "space-reserve-mib is {reserve_mib}, but only {free_mib} MiB are free on the disk: puts are rejected; free some space, or \
                 lower space-reserve-mib"
            )
        };
        (free_mib < reserve_mib).then(warning).into_iter().collect()
    }
}

fn at_least(min: u64, name: &'static str, value: u64) -> Result<(), SettingsError> {
    if value < min { Err(SettingsError::TooSmall { name, value, min }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    type Change = fn(&mut NodeConfig);

    fn config() -> NodeConfig {
        let mut config = NodeConfig::new("no such folder", ([127, 0, 0, 1], 0).into(), None);
        // The test must not depend on free disk space.
        config.space_reserve_bytes = 0;
        config
    }

    fn checked(change: impl FnOnce(&mut NodeConfig)) -> Result<Vec<String>, SettingsError> {
        let mut config = config();
        change(&mut config);
        config.check()
    }

    #[test]
    fn the_defaults_cause_no_warning() {
        assert_eq!(checked(|_| {}), Ok(Vec::new()));
    }

    #[test]
    fn unusable_settings_are_refused() {
        let refused: [Change; 5] = [
            |config| config.limits.key_bytes_max = 0,
            |config| config.limits.request_bytes_max = 0,
            |config| config.limits.answer_bytes_max = 191,
            |config| config.limits.operations_max = 0,
            |config| config.requests_max = 0,
        ];
        for change in refused {
            assert!(matches!(checked(change), Err(SettingsError::TooSmall { .. })));
        }
        let error = checked(|config| config.heartbeat = Duration::from_millis(251)).unwrap_err();
        for part in ["election-timeout-ms is 500", "heartbeat-ms, which is 251", "at least 502"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        assert!(checked(|config| config.heartbeat = Duration::from_millis(250)).is_ok());
        assert!(matches!(checked(|config| config.log.segment_bytes = 4096), Err(SettingsError::Log(_))));
    }

    #[test]
    fn warnings_name_both_settings_that_limit_each_other() {
        let cases: [(Change, &[&str]); 9] = [
            (|config| config.limits.key_bytes_max = 40_000, &["key-bytes-max is 40000", "32768"]),
            (|config| config.limits.value_bytes_max = 0, &["only empty values"]),
            (|config| config.limits.request_bytes_max = 1, &["value-bytes-max", "request-bytes-max"]),
            (
                |config| config.limits.request_bytes_max = 33 << 20,
                &["request-bytes-max is 34603008", "33554432"],
            ),
            (
                |config| (config.limits.value_bytes_max, config.limits.answer_bytes_max) = (4 << 20, 5 << 20),
                &["lower value-bytes-max to 4190208"],
            ),
            (|config| config.limits.answer_bytes_max = 1 << 20, &["answer-bytes-max", "raise it to 1052928"]),
            (|config| config.compaction.max_bytes = 1 << 20, &["log-max-mib is 1", "at least 64"]),
            (|config| config.election_timeout = Duration::from_secs(61), &["election-timeout-ms is 61000"]),
            (
                |config| (config.data_dir, config.space_reserve_bytes) = ("/".into(), u64::MAX),
                &["space-reserve-mib", "are free on the disk"],
            ),
        ];
        for (change, parts) in cases {
            let warnings = checked(change).unwrap();
            assert!(
                warnings.len() == 1 && parts.iter().all(|part| warnings[0].contains(part)),
                "{parts:?}: {warnings:?}"
            );
        }
    }
}
