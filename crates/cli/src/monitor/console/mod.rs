//! `raftmap console`.

mod guard;
mod proxy;
mod upstream;

use std::io::Write;
use std::process::{Command, Stdio};

use clap::Args;
use tempfile::NamedTempFile;
use tokio::signal::unix::SignalKind;

pub(crate) use self::proxy::ConsoleProxy;
use crate::client::connect::ConnectArgs;
use crate::exit::{self, Failure};
use crate::io::interrupts::Interrupts;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap console
  On a server without a screen: forward the port, and open the address that is printed here on your own machine:
    raftmap console --port 7080
    ssh -L 7080:127.0.0.1:7080 host1";

/// Open the web console of the cluster in a browser
///
/// Opens a port on the loopback interface, and passes on what the browser sends to the cluster, with the certificate or token of this
/// command. The browser needs no certificate of its own. If a server fails, another member takes its place. Runs until you press Ctrl-C.
///
/// The printed address contains a random token. With this token, every program on this machine can use the cluster as you can.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Console {
    /// Port on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    port: u16,

    /// Print the address without opening a browser
    #[arg(long)]
    no_open: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl Console {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.connect.refuse_map()?;
        self.connect.block_on(async {
            let (endpoints, security) = (self.connect.endpoints()?.to_vec(), self.connect.security()?);
            let proxy = ConsoleProxy::open(self.port, endpoints, security).await?;
            proxy.check().await?;
            output::line(&format!("Console: {}\nPress Ctrl-C to stop.", proxy.url()))?;
            let _page = if self.no_open { None } else { open_browser(&proxy.url()) };
            Interrupts::of(&[SignalKind::terminate(), SignalKind::interrupt()])?.next().await;
            Ok(())
        })
    }
}

/// Opens the address in the user's browser, if there is a graphical session. Otherwise the user has the printed
/// address.
///
/// The browser opens a temporary file that redirects to the address. Passing the address itself would expose the token,
/// because all users can read the arguments of a process. The file must exist until the browser has read it.
pub(crate) fn open_browser(url: &str) -> Option<NamedTempFile> {
    let opener = raftmap_os::host::opener()?;
    let mut page = tempfile::Builder::new().prefix("raftmap-console-").suffix(".html").tempfile().ok()?;
    write!(page, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\">").ok()?;
    let mut command = Command::new(opener);
    let quiet = command.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.spawn().ok().map(|_| page)
}
