//! Commands that a connection handles directly. Commands on keys run in a transaction (`Draft`) instead.

/// Commands that concern the connection, the server or an unknown number of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionCommand {
    Asking,
    Auth,
    Client,
    Cluster,
    Command,
    Config,
    DbSize,
    Discard,
    Echo,
    Eval,
    EvalReadOnly,
    EvalSha,
    EvalShaReadOnly,
    Exec,
    FlushAll,
    FlushDb,
    Function,
    Hello,
    Info,
    Keys,
    Latency,
    Multi,
    Ping,
    PSubscribe,
    PUnsubscribe,
    PubSub,
    Quit,
    RandomKey,
    ReadOnly,
    ReadWrite,
    Reset,
    Role,
    Scan,
    Script,
    Select,
    Sentinel,
    SlowLog,
    SSubscribe,
    Subscribe,
    SUnsubscribe,
    Time,
    Unsubscribe,
    Unwatch,
    Wait,
    WaitAof,
    Watch,
}

impl ConnectionCommand {
    /// Whether it runs a script.
    pub fn is_script(self) -> bool {
        matches!(self, Self::Eval | Self::EvalReadOnly | Self::EvalSha | Self::EvalShaReadOnly)
    }

    /// Whether it reads keys that it does not name.
    pub fn is_listing(self) -> bool {
        matches!(self, Self::DbSize | Self::Keys | Self::RandomKey | Self::Scan)
    }

    pub fn runs_in_scripts(self) -> bool {
        self.is_listing()
            || matches!(self, Self::Echo | Self::Info | Self::Ping | Self::PubSub | Self::Select | Self::Time)
    }

    /// Whether it starts or ends a session. Such a command needs no permission, and is never queued.
    pub fn is_handshake(self) -> bool {
        matches!(self, Self::Auth | Self::Hello | Self::Quit | Self::Reset)
    }

    pub fn changes_subscriptions(self) -> bool {
        matches!(self, Self::Subscribe | Self::PSubscribe | Self::SSubscribe)
            || matches!(self, Self::Unsubscribe | Self::PUnsubscribe | Self::SUnsubscribe)
    }

    /// Whether the port for Sentinel clients accepts it.
    pub fn is_allowed_on_sentinel_port(self) -> bool {
        matches!(
            self,
            Self::Auth
                | Self::Client
                | Self::Command
                | Self::Hello
                | Self::Info
                | Self::Ping
                | Self::PSubscribe
                | Self::PUnsubscribe
                | Self::Quit
                | Self::Reset
                | Self::Role
                | Self::Sentinel
                | Self::Subscribe
                | Self::Unsubscribe
        )
    }

    /// Whether it fails while the server is not ready: it uses the map, or is a health check.
    pub fn needs_ready_server(self) -> bool {
        self.is_script()
            || self.is_listing()
            || matches!(self, Self::Subscribe | Self::PSubscribe | Self::SSubscribe | Self::PubSub)
            || matches!(
                self,
                Self::FlushAll | Self::FlushDb | Self::Ping | Self::Wait | Self::WaitAof | Self::Watch
            )
    }
}
