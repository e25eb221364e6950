//! Updates and watches of pods by etcd's Go client. The program is in `../../etcd`, and checks its own results.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

use super::meter::Meter;
use crate::error::{Failure, machine_error};
use crate::processes::{wait_for_exit, wait_until_connected};

pub(super) struct Pods {
    process: Child,
    /// Returns the number of events.
    reader: JoinHandle<u64>,
}

impl Pods {
    pub(super) async fn start(program: &Path, endpoints: &str, meter: Meter) -> Result<Self, Failure> {
        let mut command = Command::new(program);
        command.args(["-endpoints", endpoints, "-pods"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().map_err(machine_error("start etcd's clients"))?;
        wait_until_connected(&mut process).await?;
        let mut lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let reader = tokio::spawn(async move {
            let mut events = 0;
            while let Ok(Some(line)) = lines.next_line().await {
                if let Ok(micros) = line.parse() {
                    meter.record(Duration::from_micros(micros));
                    events += 1;
                }
            }
            events
        });
        Ok(Self { process, reader })
    }

    pub(super) fn has_failed(&self) -> bool {
        self.reader.is_finished()
    }

    /// Returns the number of events if the program has found nothing wrong.
    pub(super) async fn finish(mut self) -> Result<u64, Failure> {
        drop(self.process.stdin.take());
        wait_for_exit(self.process).await.map_err(|failure| Failure::Watch(failure.to_string()))?;
        self.reader.await.map_err(|panic| Failure::Client(panic.to_string()))
    }
}
