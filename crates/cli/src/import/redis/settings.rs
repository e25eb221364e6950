//! The settings and users of a Redis server that programs rely on.

use std::collections::{BTreeSet, HashMap};

use raftmap_client::{Client, Error};
use raftmap_proto::v1::SettingsRequest;
use raftmap_redis::dump::Flags;
use redis::{Connection, RedisResult};

use super::connection::is_unknown_command;
use crate::client::redis_settings;
use crate::import::left_out::LeftOut;
use crate::import::users;

const EVENTS: &str = "notify-keyspace-events";
/// The letters of [`EVENTS`] that select channels. Without one, Redis sends nothing.
const CHANNELS: [char; 6] = ['K', 'E', 'S', 'T', 'I', 'V'];
/// These letters select the events of types whose keys are left out anyway.
const OF_OTHER_TYPES: [char; 4] = ['a', 'b', 'p', 'r'];

/// Those of a server, or of all primaries of a Redis Cluster together.
#[derive(Default)]
pub(super) struct Settings {
    events: BTreeSet<char>,
    maxmemory: u64,
    users: BTreeSet<String>,
}

impl Settings {
    /// Adds those of a server.
    pub(super) fn read(&mut self, redis: &mut Connection, left_out: &mut LeftOut) {
        if let Err(error) = self.read_config(redis, left_out) {
            left_out.describe(format!(
                "cannot read the settings of Redis ({error}): if it has {EVENTS} or maxmemory, set them with CONFIG SET \
                 at raftmap's Redis port"
            ));
        }
        match redis::cmd("ACL").arg("LIST").query::<Vec<String>>(redis) {
            Ok(rules) => self.users.extend(rules.iter().filter_map(|rule| user_of(rule)).map(str::to_owned)),
            // Servers before version 6 have no users.
            Err(error) if is_unknown_command(&error) => {}
            Err(error) => left_out.describe(format!(
                "cannot list the users of Redis ({error}): define them in the cluster (docs/access.md)"
            )),
        }
    }

    fn read_config(&mut self, redis: &mut Connection, left_out: &mut LeftOut) -> RedisResult<()> {
        let mut get = |name: &str| -> RedisResult<String> {
            let mut found: HashMap<String, String> =
                redis::cmd("CONFIG").arg("GET").arg(name).query(redis)?;
            found.remove(name).ok_or_else(|| std::io::Error::other(format!("it hides {name}")).into())
        };
        let events = get(EVENTS)?;
        let letters =
            events.chars().filter(|letter| events.contains(CHANNELS) && !OF_OTHER_TYPES.contains(letter));
        for letter in letters {
            match Flags::parse(letter.to_string().as_bytes()) {
                Ok(_) => _ = self.events.insert(letter),
                Err(_) => {
                    left_out.describe(format!("raftmap does not send the events of '{letter}' in {EVENTS}"))
                }
            }
        }
        let (maxmemory, policy) = (get("maxmemory")?.parse().unwrap_or(0), get("maxmemory-policy")?);
        if policy == "noeviction" {
            self.maxmemory = self.maxmemory.saturating_add(maxmemory);
        } else if maxmemory > 0 {
            left_out.describe(format!(
                "Redis evicts keys (maxmemory-policy {policy}), and raftmap does not: give cached keys an expiry time"
            ));
        }
        Ok(())
    }

    /// Applies the settings to the cluster, and looks for the users there.
    pub(super) async fn carry_over(self, client: &Client, left_out: &mut LeftOut) {
        let letters: String = self.events.iter().collect();
        let events = Flags::parse(letters.as_bytes()).unwrap_or_default();
        let mut lacking = Change {
            events: Some(events).filter(|events| events.0 != 0),
            maxmemory: Some(self.maxmemory).filter(|bytes| *bytes > 0),
        };
        if let Err(error) = lacking.apply(client).await {
            left_out.describe(format!(
                "cannot carry the settings over ({}): run `CONFIG SET {}` at raftmap's Redis port",
                error.cause(),
                lacking.text()
            ));
        }
        if let Some(sentence) = users::missing(client, self.users.into_iter().collect()).await {
            left_out.describe(sentence);
        }
    }
}

/// The name in a line of `ACL LIST`, unless the user is disabled, or is the default one with all permissions.
fn user_of(rule: &str) -> Option<&str> {
    let (name, rule) = rule.strip_prefix("user ")?.split_once(' ')?;
    let has = |wanted| rule.split(' ').any(|word| word == wanted);
    let may_do_all = has("~*") && has("+@all") && !rule.contains(" -");
    (has("on") && !(name == "default" && may_do_all)).then_some(name)
}

/// New values for the settings of the Redis port.
struct Change {
    events: Option<Flags>,
    maxmemory: Option<u64>,
}

impl Change {
    /// Keeps what the operator has set: the cluster's limit, and the events that it sends already.
    async fn apply(&mut self, client: &Client) -> Result<(), Error> {
        if self.is_empty() {
            return Ok(());
        }
        let current = client.cluster_settings(SettingsRequest::default()).await?;
        let sent = Flags(u16::try_from(current.redis_events).unwrap_or_default());
        self.events = self.events.map(|events| Flags(events.0 | sent.0)).filter(|events| *events != sent);
        self.maxmemory = self.maxmemory.filter(|_| current.redis_maxmemory == 0);
        if !self.is_empty() {
            let (redis_events, redis_maxmemory) = (self.events.map(|events| events.0.into()), self.maxmemory);
            let request = SettingsRequest { redis_events, redis_maxmemory, ..SettingsRequest::default() };
            client.cluster_settings(request).await?;
            note!("raftmap: set {}, as in Redis", self.text());
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.events.is_none() && self.maxmemory.is_none()
    }

    fn text(&self) -> String {
        redis_settings::text(self.events.unwrap_or_default(), self.maxmemory.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_enabled_users_with_own_rules_count() {
        for (rule, user) in [
            ("user default on nopass sanitize-payload ~* &* +@all", None),
            ("user default on #5e88 ~* +@all", None),
            ("user gone off ~* +@all", None),
            ("role readers ~* +@read", None),
            ("user default on nopass ~* +@all -flushall", Some("default")),
            ("user default on nopass ~public:* +@all", Some("default")),
            ("user app on #5e88 ~* +@all", Some("app")),
        ] {
            assert_eq!(user_of(rule), user, "{rule}");
        }
    }
}
