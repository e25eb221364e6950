//! Commands that send a request to a cluster. Each can run on its own or in `raftmap shell`, which reuses one client
//! for all of them.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use raftmap_client::Client;
use tokio::sync::OnceCell;

use super::connect::ConnectArgs;
use super::map_notes;
use crate::exit::Failure;

/// After waiting this long, a command prints a notice.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// A request with its arguments, without the connection options.
pub(crate) trait Request: Args {
    /// Whether the request may change the map. If so, its outcome is unknown after an interruption.
    const WRITES: bool;

    /// Whether it prints output while it runs, so that it needs no notice about waiting.
    const PRINTS_WHILE_RUNNING: bool = false;

    /// Sends the request and prints the result.
    async fn send(self, to: &Connection) -> Result<(), Failure>;
}

// A request as a command of its own. No doc comment: clap would use it as the description of the command.
#[derive(Args)]
pub(crate) struct Once<R: Request> {
    #[command(flatten)]
    request: R,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl<R: Request> Once<R> {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let connection = Connection::new(self.connect);
        let options = connection.options();
        let request = async {
            let print_wait_notice = async {
                tokio::time::sleep(SILENT_WAIT_MAX).await;
                if !R::PRINTS_WHILE_RUNNING && io::stderr().is_terminal() {
                    note!("waiting for the cluster, up to {} s", options.timeout().as_secs());
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                sent = self.request.send(&connection) => sent,
                () = print_wait_notice => Ok(()),
            }
        };
        if R::PRINTS_WHILE_RUNNING {
            options.block_on_while_printing(request)
        } else {
            options.block_on(request)
        }
    }
}

/// The connection to a cluster, which is opened when it is first needed.
pub(crate) struct Connection {
    options: ConnectArgs,
    client: OnceCell<Client>,
    is_shell: bool,
}

impl Connection {
    /// For a single command, which may read a value from standard input.
    pub(crate) fn new(options: ConnectArgs) -> Self {
        Self { options, client: OnceCell::new(), is_shell: false }
    }

    /// For the shell, which reads its commands from standard input.
    pub(crate) fn for_shell(options: ConnectArgs) -> Self {
        Self { is_shell: true, ..Self::new(options) }
    }

    /// The connection options.
    pub(crate) fn options(&self) -> &ConnectArgs {
        &self.options
    }

    /// Whether the request runs in the shell. Then standard input contains commands instead of values, and all output
    /// must end with a line break.
    pub(crate) fn is_shell(&self) -> bool {
        self.is_shell
    }

    /// The client. The first call waits until a server has responded.
    pub(crate) async fn client(&self) -> Result<&Client, Failure> {
        self.client.get_or_try_init(|| self.options.client()).await
    }

    /// After an empty result: says so if the whole map is empty, since its name may be misspelt.
    pub(crate) async fn note_if_map_is_empty(&self) -> Result<(), Failure> {
        map_notes::note_if_empty(self.client().await?, &self.options.map()?).await;
        Ok(())
    }

    /// The same after a missing key. Those are common, so only a map with a name is worth the additional request.
    pub(crate) async fn note_if_named_map_is_empty(&self) -> Result<(), Failure> {
        if self.options.map()?.is_empty() { Ok(()) } else { self.note_if_map_is_empty().await }
    }

    /// After a missing key: says so if a typed map has it as an integer.
    pub(crate) async fn note_if_key_is_an_integer(&self, key: &[u8]) -> Result<(), Failure> {
        map_notes::note_if_integer(self.client().await?, key).await;
        Ok(())
    }

    /// The client, for a request that concerns the whole cluster.
    pub(crate) async fn cluster_client(&self) -> Result<&Client, Failure> {
        self.refuse_map()?;
        self.client().await
    }

    /// Rejects `--map`, for a request that concerns the whole cluster. In the shell, the option is for other requests.
    pub(crate) fn refuse_map(&self) -> Result<(), Failure> {
        if self.is_shell { Ok(()) } else { self.options.refuse_map() }
    }
}
