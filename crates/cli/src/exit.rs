//! Exit codes and error messages.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use raftmap_client::{AccessRefusal, Cause, Code, Error, SetupError, SetupFailure};
use raftmap_local_cluster::LocalClusterError;
use raftmap_node::backup::OutFileError;
use raftmap_node::node::{InitFailure, NodeError, StartFailure};
use raftmap_node::observe::write_last_line;
use raftmap_node::tls::certs::CertsError;

/// The exit code of a server that stopped because it cannot continue.
const SERVER_STOPPED: u8 = 5;

/// The exit code of a write that may have been applied.
pub(crate) const OUTCOME_UNKNOWN: u8 = 3;

/// The exit codes, for `--help` and the docs.
pub(crate) const TABLE: &str = "\
Exit codes:
  0    success
  1    failed; the write was not applied
  2    invalid arguments or input; the write was not applied, and a retry would fail again
  3    outcome unknown; the write may have been applied, or may still be
  4    no such key (get, put --keep-ttl, revert), the key was not as expected (cas, extend, revert), or it was locked (lock)
  5    the server stopped (serve): its disk failed, an internal error occurred, or it was removed from the cluster
  6    damaged data directory (check, recover) or backup (check, restore, revert)
  7    something was left out, and the rest was written (import, export, restore, recover)
  130  interrupted";

/// The end of a command's `--help`: the exit codes, then the examples. These come last so that they stay on the screen.
pub(crate) fn codes_and(examples: &str) -> String {
    format!("{TABLE}\n\n{examples}")
}

/// Ends a command that moves data. It succeeds only if nothing is `missing`: no key, expiry, later write, user or setting.
pub(crate) fn unless_missing(
    command: &str,
    missing: impl IntoIterator<Item = String>,
) -> Result<(), Failure> {
    let lines: String = missing.into_iter().map(|sentence| format!("\n- {sentence}")).collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(Failure::Incomplete(format!(
        "the {command} is incomplete:{lines}\nEverything else was written. Keep the source until you have what is missing."
    )))
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command failed, and nothing was applied.
    #[error("{0}")]
    Failed(String),
    /// The arguments or the input are invalid.
    #[error("{0}")]
    Usage(String),
    /// A write may have been applied.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// No server responded.
    #[error("{message}")]
    Unanswered {
        /// What happened, and whether a write was applied.
        message: String,
        maybe_applied: bool,
    },
    /// The key is absent or not as expected.
    #[error("{0}")]
    NotAsExpected(String),
    /// A server stopped because it cannot continue.
    #[error("server {id} stopped: {reason}")]
    ServerStopped { id: u64, reason: NodeError },
    /// The data or the backup is damaged.
    #[error("{0}")]
    Damaged(String),
    /// A command that moves data has left something out, and written the rest.
    #[error("{0}")]
    Incomplete(String),
    #[error("interrupted")]
    Interrupted,
    /// The failure was already reported. Only the exit code remains.
    #[error("it has failed")]
    Reported(u8),
    /// The reader of the output has closed it.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// A file operation failed, and nothing was applied.
    pub(crate) fn io(operation: &str, path: &Path, error: &io::Error) -> Self {
        Self::Failed(format!("cannot {operation} {}: {error}", path.display()))
    }

    /// The failure of a read. Reads change nothing, so the message does not say whether it was applied.
    pub(crate) fn of_read(error: Error) -> Self {
        let cause = error.cause();
        let message = format!("the read failed: {cause}");
        match () {
            () if is_malformed(cause) => Self::Usage(message),
            () if is_unanswered(cause) => Self::Unanswered { message, maybe_applied: false },
            () => Self::Failed(message),
        }
    }

    /// Converts "not applied" to "outcome unknown", for a command that has already written something or was still
    /// writing.
    pub(crate) fn after_a_write(self) -> Self {
        match self {
            Self::Failed(message) | Self::Unanswered { message, maybe_applied: false } => {
                Self::OutcomeUnknown(message)
            }
            failure => failure,
        }
    }

    /// Prints the message and returns the exit code.
    pub(crate) fn print(&self) -> u8 {
        if matches!(self, Self::ServerStopped { .. }) {
            exit_server(&self.to_string());
        }
        if !matches!(self, Self::OutputClosed | Self::Reported(_)) {
            note!("raftmap: {}", in_plain_words(self.to_string()));
        }
        self.code()
    }

    /// The exit code; see [`TABLE`].
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Reported(code) => *code,
            Self::OutputClosed => 0,
            Self::Failed(_) | Self::Unanswered { maybe_applied: false, .. } => 1,
            Self::Usage(_) => 2,
            Self::OutcomeUnknown(_) | Self::Unanswered { maybe_applied: true, .. } => OUTCOME_UNKNOWN,
            Self::NotAsExpected(_) => 4,
            Self::ServerStopped { .. } => SERVER_STOPPED,
            Self::Damaged(_) => 6,
            Self::Incomplete(_) => 7,
            Self::Interrupted => 130,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::NotApplied(cause) if is_malformed(cause) => Self::Usage(error.to_string()),
            Error::NotApplied(cause) if is_unanswered(cause) => {
                Self::Unanswered { message: error.to_string(), maybe_applied: false }
            }
            Error::NotApplied(_) => Self::Failed(error.to_string()),
            Error::OutcomeUnknown(cause) => {
                let message = format!(
                    "{error}\nThe write may have been applied, or may still be. Read the key before you retry."
                );
                match is_unanswered(cause) {
                    true => Self::Unanswered { message, maybe_applied: true },
                    false => Self::OutcomeUnknown(message),
                }
            }
        }
    }
}

/// Exits a server that must not continue. `message` is the last output, although other threads may still run.
pub(crate) fn exit_server(message: &str) -> ! {
    write_last_line(&format!("raftmap: {message}"));
    std::process::exit(i32::from(SERVER_STOPPED));
}

/// Exits a server after a panic on any thread. An invariant is broken, so the state of this process cannot be trusted
/// any more.
pub(crate) fn exit_on_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("unnamed").to_owned();
    tracing::error!(thread = name, %panic, "internal error: this server exits; please report it");
    let message = panic.payload_as_str().unwrap_or("no message");
    exit_server(&format!("internal error on the {name} thread, please report it: {message}"));
}

/// Replaces common connection errors of the TLS library with plainer messages.
fn in_plain_words(message: String) -> String {
    let no_tls_1_3 = "it does not speak TLS 1.3 (a proxy in front of it may be limited to TLS 1.2)";
    let terms = [
        ("received fatal alert: ProtocolVersion", no_tls_1_3),
        ("peer is incompatible: ServerTlsVersionIsDisabledByOurConfig", no_tls_1_3),
        ("invalid peer certificate: UnknownIssuer", "the server's certificate is from another CA"),
        (
            "invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))",
            "the server's certificate is self-signed, but must be from the cluster's CA",
        ),
    ];
    terms.iter().fold(message, |message, (term, plain)| message.replace(term, plain))
}

/// The hint for a server that cannot listen on its advertised port. It cannot choose another port, because others would
/// not find it there.
pub(super) fn port_hint(flag: &str) -> String {
    format!(
        "if another process uses the port, stop it; otherwise set {flag} to a local address with the same \
         port"
    )
}

/// The exit code of a command as shells report it: 128 plus the signal number if a signal ended it.
pub(crate) fn code_of(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

/// Whether the request itself is invalid, so that a retry would fail on every server.
fn is_malformed(cause: &Cause) -> bool {
    matches!(
        cause.code,
        Some(Code::INVALID | Code::TOO_LARGE | Code::UNSUPPORTED | Code::NOT_A_NUMBER | Code::OUT_OF_RANGE)
    )
}

/// Whether no server could handle the request. The status of each server then explains why.
pub(super) fn is_unanswered(cause: &Cause) -> bool {
    matches!(cause.code, None | Some(Code::DEADLINE | Code::NO_LEADER | Code::NO_QUORUM))
}

impl From<SetupError> for Failure {
    fn from(error: SetupError) -> Self {
        let message = error.to_string();
        match error {
            SetupError::NoEndpoint | SetupError::BadEndpoint { .. } => Self::Usage(message),
            SetupError::Tls(_) => Self::Failed(message),
            SetupError::Unreachable(_) => Self::Failed(format!(
                "{message}\nCheck that the servers are running, that these are their client ports, and that the \
                 certificate belongs to their cluster. Use --insecure if they were started with it or with an \
                 http:// URL, and only then: otherwise they require TLS."
            )),
        }
    }
}

impl From<SetupFailure> for Failure {
    fn from(failure: SetupFailure) -> Self {
        match (failure.error, failure.refusal) {
            (SetupError::Unreachable(reason), Some(refusal)) => refused(refusal, &reason),
            (error, _) => error.into(),
        }
    }
}

/// A failure that says that access was refused, instead of "no server answered".
pub(super) fn refused(refusal: AccessRefusal, reason: &str) -> Failure {
    Failure::Failed(match refusal {
        AccessRefusal::Denied => format!("access denied: {reason}"),
        AccessRefusal::CertificateDates => format!(
            "authentication failed: {reason}\nRenew the certificate (docs/recover.md), or correct the clock."
        ),
        AccessRefusal::Unauthenticated => format!(
            "authentication failed: {reason}\nCheck that the certificate or token belongs to this cluster and is \
             still valid. For a user of etcd, set ETCDCTL_USER to NAME:PASSWORD."
        ),
    })
}

impl From<StartFailure> for Failure {
    fn from(error: StartFailure) -> Self {
        let hint = match &error {
            StartFailure::Listen { .. } => format!("; {}", port_hint("--peer-listen")),
            _ => String::new(),
        };
        Self::Failed(format!("cannot start the server: {error}{hint}"))
    }
}

impl From<raftmap_node::OpenFailure> for Failure {
    fn from(error: raftmap_node::OpenFailure) -> Self {
        match error {
            raftmap_node::OpenFailure::Setting(message) => Self::Usage(message),
            raftmap_node::OpenFailure::Init(error) => error.into(),
            raftmap_node::OpenFailure::Start(error) => error.into(),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<InitFailure> for Failure {
    fn from(error: InitFailure) -> Self {
        match error {
            InitFailure::Identity(_) | InitFailure::NotAMember(_) => Self::Usage(error.to_string()),
            InitFailure::Init(_) | InitFailure::Random(_) => Self::Failed(error.to_string()),
        }
    }
}

impl From<OutFileError> for Failure {
    fn from(error: OutFileError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<CertsError> for Failure {
    fn from(error: CertsError) -> Self {
        match error {
            CertsError::Address(_) | CertsError::Addresses(..) | CertsError::Name(_) => {
                Self::Usage(error.to_string())
            }
            CertsError::Exists(_)
            | CertsError::Io { .. }
            | CertsError::NotTheAuthority { .. }
            | CertsError::Crypto(_) => Self::Failed(error.to_string()),
        }
    }
}

impl From<LocalClusterError> for Failure {
    fn from(error: LocalClusterError) -> Self {
        Self::Failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(variant: fn(Box<Cause>) -> Error, code: Option<Code>) -> Failure {
        let cause = Cause { reason: "because".to_owned(), code, ..Cause::default() };
        Failure::from(variant(Box::new(cause)))
    }

    #[test]
    fn the_exit_code_of_a_write_shows_its_outcome() {
        let down = failure(Error::NotApplied, None);
        assert_eq!(down.code(), 1);
        assert!(
            matches!(down, Failure::Unanswered { .. }),
            "only Unanswered gets the status of each server: {down}"
        );
        assert_eq!(failure(Error::NotApplied, Some(Code::NO_QUORUM)).code(), 1);
        assert_eq!(failure(Error::NotApplied, Some(Code::TOO_LARGE)).code(), 2);
        for code in [None, Some(Code::DEADLINE), Some(Code::INVALID)] {
            let failure = failure(Error::OutcomeUnknown, code);
            assert_eq!(failure.code(), 3);
            assert!(failure.to_string().contains("may have been applied"), "{failure}");
        }
    }

    #[test]
    fn a_rejected_client_gets_the_reason() {
        let failure = |code| {
            let cause = Cause { reason: "because".to_owned(), code, ..Cause::default() };
            // Only the code counts, whatever the text says.
            let error = SetupError::Unreachable(format!("{cause}; the proxy's clock (DENIED)"));
            Failure::from(SetupFailure { error, refusal: AccessRefusal::of(&cause) }).to_string()
        };
        assert!(failure(None).starts_with("no server answered: because"));
        assert!(failure(Some(Code::DENIED)).starts_with("access denied: because (DENIED)"));
        assert!(failure(Some(Code::UNAUTHENTICATED)).starts_with("authentication failed: because"));
    }

    #[test]
    fn a_failure_after_a_write_has_an_unknown_outcome() {
        let unanswered = Failure::Unanswered { message: String::new(), maybe_applied: false };
        for failure in [Failure::Failed(String::new()), unanswered, Failure::OutcomeUnknown(String::new())] {
            assert_eq!(failure.after_a_write().code(), 3);
        }
        assert_eq!(Failure::Usage(String::new()).after_a_write().code(), 2);
    }

    #[test]
    fn the_table_names_every_exit_code() {
        let reason = NodeError::Expelled("its disk was wiped".to_owned());
        for failure in [
            Failure::OutputClosed,
            Failure::Failed(String::new()),
            Failure::Usage(String::new()),
            Failure::OutcomeUnknown(String::new()),
            Failure::Unanswered { message: String::new(), maybe_applied: false },
            Failure::Unanswered { message: String::new(), maybe_applied: true },
            Failure::NotAsExpected(String::new()),
            Failure::ServerStopped { id: 1, reason },
            Failure::Damaged(String::new()),
            Failure::Interrupted,
        ] {
            assert!(TABLE.contains(&format!("\n  {:<3}  ", failure.code())), "{failure:?}");
        }
    }
}
