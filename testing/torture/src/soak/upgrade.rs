//! A rolling upgrade. The servers are started through a link, which first leads to the old program.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftmap_state::LEVEL;
use tokio::time::{sleep, timeout};

use crate::error::{Failure, machine_error};
use crate::rig::Rig;
use crate::torture::Settings;

/// How long each mix of versions runs.
const STEP_TIME: Duration = Duration::from_secs(15);
const LEVEL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Upgrade {
    link: PathBuf,
    new: PathBuf,
}

impl Upgrade {
    pub(super) fn prepare(old: &Path, settings: &mut Settings) -> Result<Self, Failure> {
        let link = settings.folder.join("raftmap");
        old.canonicalize()
            .and_then(|old| symlink(old, &link))
            .map_err(machine_error("find the old program"))?;
        let new = std::mem::replace(&mut settings.server_program, link.clone());
        Ok(Self { link, new })
    }

    pub(super) async fn run(self, rig: &mut Rig, report_line: impl Fn(String)) -> Result<(), Failure> {
        let linked = fs::remove_file(&self.link).and_then(|()| symlink(self.new.canonicalize()?, &self.link));
        linked.map_err(machine_error("replace the old program"))?;
        for id in rig.cluster.ids() {
            sleep(STEP_TIME).await;
            rig.cluster.stop(id).await?;
            rig.killed.insert(id);
            rig.recover().await?;
            report_line(format!("server {id} is upgraded"));
        }
        let raised = async {
            for id in rig.cluster.ids() {
                while rig.cluster.status(id).await.is_none_or(|status| status.feature_level < LEVEL.into()) {
                    sleep(Duration::from_millis(100)).await;
                }
            }
        };
        let stuck = |_| Failure::Members("the feature level does not rise after the upgrade".to_owned());
        timeout(LEVEL_TIMEOUT, raised).await.map_err(stuck)
    }
}
