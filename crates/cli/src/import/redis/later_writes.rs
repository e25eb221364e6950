//! Finds out whether a Redis server was written during an import.
//!
//! Redis counts its changes, without expired keys and without commands that change nothing. But each save resets that
//! count. Then the calls of commands that can write decide.

use std::collections::BTreeMap;

use redis::{Connection, ConnectionInfo, RedisResult, Value};

use super::connection::{ReadError, connect};

/// The fields of `INFO`.
struct Info(BTreeMap<String, String>);

impl Info {
    fn of(redis: &mut Connection) -> RedisResult<Self> {
        let text: String = redis::cmd("INFO").arg("all").query(redis)?;
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn unsaved_changes(&self) -> Option<u64> {
        self.get("rdb_changes_since_last_save")?.parse().ok()
    }

    /// The commands with other statistics than in `earlier`.
    fn called_since<'a>(&'a self, earlier: &Self) -> impl Iterator<Item = &'a str> {
        let changed = self.0.iter().filter(move |(name, value)| earlier.0.get(*name) != Some(*value));
        changed.filter_map(|(name, _)| name.strip_prefix("cmdstat_"))
    }
}

/// The state of a server before its keys were read.
pub(super) struct Mark {
    address: ConnectionInfo,
    info: Result<Info, String>,
}

impl Mark {
    pub(super) fn of(redis: &mut Connection, address: &ConnectionInfo) -> Self {
        Self { address: address.clone(), info: Info::of(redis).map_err(|error| error.to_string()) }
    }

    /// A sentence about the writes that the import lacks, or may lack.
    pub(super) fn missing(&self) -> Option<String> {
        let server = self.address.addr();
        let has_changed = match &self.info {
            Ok(info) if info.get("master_link_status") == Some("down") => {
                return Some(format!(
                    "{server} is a replica without a link to its primary, so it may lack writes: import from the primary"
                ));
            }
            Ok(info) if info.unsaved_changes().is_none() => Err("INFO does not count changes".to_owned()),
            Ok(info) => self.has_changed(info).map_err(|error| error.to_string()),
            Err(reason) => Err(reason.clone()),
        };
        match has_changed {
            Ok(false) => None,
            Ok(true) => Some(format!(
                "Redis at {server} has changed during the import, so writes are missing: stop its writers, delete the \
                 imported keys, and run the import again"
            )),
            Err(reason) => Some(format!(
                "cannot tell whether Redis at {server} has changed during the import ({reason}): check that its writers \
                 were stopped"
            )),
        }
    }

    fn has_changed(&self, before: &Info) -> Result<bool, ReadError> {
        // The first connection may have timed out by now.
        let mut redis = connect(self.address.clone())?;
        let after = Info::of(&mut redis)?;
        let differs = |name: &str| before.get(name) != after.get(name);
        if differs("run_id") {
            return Ok(true);
        }
        // raftmap's own port saves each write.
        let has_saved = after.get("raftmap_version").is_some()
            || differs("rdb_last_save_time")
            || differs("rdb_saves")
            || after.unsaved_changes() < before.unsaved_changes();
        if !has_saved {
            return Ok(after.unsaved_changes() != before.unsaved_changes());
        }
        for name in after.called_since(before) {
            if can_write(&mut redis, name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn can_write(redis: &mut Connection, command: &str) -> RedisResult<bool> {
    // Each description has the name, the number of arguments, and the flags.
    let (description,): (Vec<Value>,) = redis::cmd("COMMAND").arg("INFO").arg(command).query(redis)?;
    let flags: Vec<String> = redis::from_redis_value_ref(description.get(2).unwrap_or(&Value::Nil))?;
    Ok(flags.iter().any(|flag| flag == "write"))
}
