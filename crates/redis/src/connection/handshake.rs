//! Authentication and protocol version of a connection.

use bytes::Bytes;
use raftmap::api::{Code, Failure};

use super::Connection;
use super::client::client_name;
use crate::command::{ConnectionCommand, Outcome, is};
use crate::refusal::{Refusal, SYNTAX};
use crate::reply::{OK, Reply, Version};
use crate::request::integer;

impl Connection<'_> {
    /// Runs the commands that a client may send before it is authenticated.
    pub(super) fn handshake(&mut self, connection_command: ConnectionCommand, words: &[Bytes]) -> Outcome {
        match connection_command {
            ConnectionCommand::Quit => {
                self.is_closing = true;
                Ok(OK)
            }
            ConnectionCommand::Reset => {
                (self.queued, self.watched, self.name) = (None, Vec::new(), Bytes::new());
                (self.map, self.is_select_refused) = (self.shared.databases.default_map(), false);
                self.unsubscribe_from_all();
                self.has_sent_readonly = false;
                self.accepted.forget_token();
                self.version = Version::Two;
                Ok(Reply::Status("RESET".into()))
            }
            ConnectionCommand::Auth => match words {
                [token] | [_, token] => self.authenticate(token).map(|()| OK),
                _ => Err(SYNTAX),
            },
            _ => self.hello(words),
        }
    }

    /// Authenticates with a token. The user name argument is ignored, because the token contains the name.
    fn authenticate(&mut self, token: &[u8]) -> Result<(), Refusal> {
        if !self.accepted.has_users_file() {
            // Without a users file, any password is accepted, but it does not replace a client certificate.
            let refused =
                |failure: Failure| format!("WRONGPASS {}, which no password replaces", failure.reason);
            return self.accepted.rights().map(drop).map_err(|failure| Refusal(refused(failure).into()));
        }
        let is_valid =
            std::str::from_utf8(token).is_ok_and(|token| self.accepted.authenticate(token).is_ok());
        let reason = "WRONGPASS invalid username-password pair or user is disabled.";
        if is_valid { Ok(()) } else { Err(Refusal(reason.into())) }
    }

    /// The error for a client without any permission.
    pub(super) fn unauthenticated(&self, failure: &Failure) -> Refusal {
        if failure.code == Code::Unauthenticated && self.accepted.has_users_file() {
            let reason = "NOAUTH Authentication required: send a user's token with AUTH, or present a client certificate";
            return Refusal(reason.into());
        }
        Refusal(format!("NOAUTH Authentication required: {}", failure.reason).into())
    }

    fn hello(&mut self, words: &[Bytes]) -> Outcome {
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
                let (Some(_), Some(token)) = (options.next(), options.next()) else { return Err(SYNTAX) };
                self.authenticate(token)?;
            } else if is(option, "SETNAME") {
                self.name = client_name(options.next().ok_or(SYNTAX)?)?;
            } else {
                return Err(SYNTAX);
            }
        }
        if let Err(failure) = self.accepted.rights() {
            if !self.accepted.has_users_file() {
                return Err(self.unauthenticated(&failure));
            }
            let reason = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
                          HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
                          select the RESP protocol version at the same time";
            return Err(Refusal(reason.into()));
        }
        self.version = version;
        let is_ready = self.shared.cluster.is_ready();
        Ok(self.shared.server.hello(self.id, self.version_number(), is_ready, self.shared.is_sentinel()))
    }

    pub(super) fn version_number(&self) -> i64 {
        if self.version == Version::Two { 2 } else { 3 }
    }
}
