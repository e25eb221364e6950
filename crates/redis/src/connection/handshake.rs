//! Authentication and protocol version of a connection.

use bytes::Bytes;
use raftmap_node::api::{Code, Failure};
use raftmap_node::users::Token;
use raftmap_redis_data::command::{ConnectionCommand, Outcome, is};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::{OK, Reply, Version};
use raftmap_redis_data::request::integer;

use super::Connection;
use super::client::client_name;
use super::password::Verdict;

const WRONG_PASSWORD: Refusal = Refusal::new("WRONGPASS invalid username-password pair or user is disabled.");
const NOT_A_TOKEN: Refusal = Refusal::new(
    "WRONGPASS invalid username-password pair: users need a token from `raftmap token`. For a password of your \
     choice, start the server with --redis-password-file",
);
/// Not `WRONGPASS`, because the password may be right.
const THROTTLED: Refusal =
    Refusal::new("ERR too many wrong passwords were sent to this server: try again later");

impl Connection<'_> {
    /// Runs the commands that a client may send before it is authenticated.
    pub(super) async fn handshake(
        &mut self,
        connection_command: ConnectionCommand,
        words: &[Bytes],
    ) -> Outcome {
        match connection_command {
            ConnectionCommand::Quit => {
                self.is_closing = true;
                Ok(OK)
            }
            ConnectionCommand::Reset => {
                (self.queued, self.watched, self.name) = Default::default();
                (self.map, self.is_select_refused) = (self.shared.databases.default_map(), false);
                self.unsubscribe_from_all();
                (self.has_sent_readonly, self.switches) = Default::default();
                self.muting.reset();
                self.accepted.forget_token();
                self.version = Version::Two;
                Ok(Reply::Status("RESET".into()))
            }
            ConnectionCommand::Auth => match words {
                [secret] => self.authenticate(b"", secret).await.map(|()| OK),
                [user, secret] => self.authenticate(user, secret).await.map(|()| OK),
                _ => Err(SYNTAX),
            },
            _ => self.hello(words).await,
        }
    }

    /// Authenticates with a token, which contains the name of its user, or with the password. As in Redis, a failure
    /// leaves the connection as it was.
    async fn authenticate(&mut self, user: &[u8], secret: &[u8]) -> Result<(), Refusal> {
        let (shared, token) = (self.shared, std::str::from_utf8(secret).unwrap_or_default());
        if self.accepted.has_users_file() && self.accepted.authenticate(token).is_ok() {
            return Ok(());
        }
        let Some(password) = &shared.password else { return self.authenticate_without_password(token) };
        let (refusal, reason) = match password.check(self.address.ip(), secret).await {
            // Some clients send the empty name of `redis://:password@host`.
            Verdict::Right if matches!(user, b"" | b"default") => {
                self.accepted.admit_by_password();
                return Ok(());
            }
            Verdict::Right => (WRONG_PASSWORD, "the password is only for the user `default`"),
            Verdict::Wrong => (WRONG_PASSWORD, "wrong password"),
            Verdict::Throttled => (THROTTLED, "too many wrong passwords"),
        };
        shared.server.acceptor.log(self.address, "Redis authentication failed", reason);
        Err(refusal)
    }

    /// Answers a secret that is no valid token, on a port that has no password.
    fn authenticate_without_password(&self, secret: &str) -> Result<(), Refusal> {
        if self.accepted.has_users_file() {
            return Err(if secret.parse::<Token>().is_ok() { WRONG_PASSWORD } else { NOT_A_TOKEN });
        }
        if let Err(Failure { reason, .. }) = self.accepted.rights() {
            let advice = "to admit clients by a password, start it with --redis-password-file";
            return Err(Refusal(format!("WRONGPASS {reason}; {advice}").into()));
        }
        // So clients can get the password before the servers require it.
        let reason = "this server has none; set one with --redis-password-file";
        self.shared.server.acceptor.log(self.address, "ignoring the password of a Redis client", reason);
        Ok(())
    }

    /// The error for a client without any permission.
    pub(super) fn unauthenticated(&self, failure: &Failure) -> Refusal {
        if failure.code == Code::Unauthenticated && self.shared.password.is_some() {
            return Refusal::new("NOAUTH Authentication required.");
        }
        if failure.code == Code::Unauthenticated && self.accepted.has_users_file() {
            let reason = "NOAUTH Authentication required: send a user's token with AUTH, or present a client certificate";
            return Refusal(reason.into());
        }
        Refusal(format!("NOAUTH Authentication required: {}", failure.reason).into())
    }

    async fn hello(&mut self, words: &[Bytes]) -> Outcome {
        let requested = words.first().map(|word| integer(word).ok_or(())).transpose();
        let version = match requested {
            Ok(None) => self.version,
            Ok(Some(2)) => Version::Two,
            Ok(Some(3)) => Version::Three,
            Ok(Some(_)) => return Err(Refusal("NOPROTO unsupported protocol version".into())),
            Err(()) => return Err(Refusal("ERR Protocol version is not an integer or out of range".into())),
        };
        let mut options = words.get(1..).unwrap_or_default().iter();
        while let Some(option) = options.next() {
            if is(option, "AUTH") {
                let (Some(user), Some(secret)) = (options.next(), options.next()) else { return Err(SYNTAX) };
                self.authenticate(user, secret).await?;
            } else if is(option, "SETNAME") {
                self.name = client_name(options.next().ok_or(SYNTAX)?)?;
            } else {
                return Err(SYNTAX);
            }
        }
        if let Err(failure) = self.accepted.rights() {
            if !self.accepted.has_users_file() && self.shared.password.is_none() {
                return Err(self.unauthenticated(&failure));
            }
            let reason = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
                          HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
                          select the RESP protocol version at the same time";
            return Err(Refusal(reason.into()));
        }
        self.version = version;
        Ok(self.shared.server.hello(self.id, self.version_number()))
    }

    pub(super) fn version_number(&self) -> i64 {
        if self.version == Version::Two { 2 } else { 3 }
    }
}
