//! Reloads files when they change: certificates and users.
//!
//! Files are checked every [`LOOK_EVERY`]. A change is loaded once two checks in a row find the same version, so that a
//! file is not read while it is being written. It takes effect as a whole, and only if it is valid. Otherwise, the
//! previous version stays in use, a warning gives the reason, and loading is retried at each check: the cause may be
//! permissions, or too many open files. [`read_anew`] reloads all files immediately.
//!
//! Polling needs nobody to send a signal at the right moment. `inotify` would miss changes on network file systems and
//! behind symbolic links.

use std::fmt::Display;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

/// Interval of checks for changed files.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The number of explicit requests to reload all files.
static RELOAD_REQUESTS: LazyLock<watch::Sender<u64>> = LazyLock::new(|| watch::Sender::new(0));

/// Reloads all files of this process immediately, changed or not, and logs the results.
pub fn read_anew() {
    RELOAD_REQUESTS.send_modify(|times| *times += 1);
}

/// Returns the result of `load`, and updates it when `files` change, until the receiver is dropped. `what` names the
/// files in the log. Needs a tokio runtime.
///
/// # Errors
/// Fails if the first `load` fails. Later errors are logged.
pub fn of_files<T, E>(
    what: &'static str,
    files: Vec<PathBuf>,
    load: impl Fn() -> Result<T, E> + Send + 'static,
) -> Result<watch::Receiver<T>, E>
where
    T: Send + Sync + 'static,
    E: Display + 'static,
{
    // Counters start at zero, since an alert on `increase` would miss one that appears with its first increment.
    for name in ["raftmap_files_renewed_total", "raftmap_files_refused_total"] {
        metrics::counter!(name, "what" => what).increment(0);
    }
    // Checked before the files are read, so that a change in between is noticed.
    let stamps = stamps_of(&files);
    let (sender, receiver) = watch::channel(load()?);
    let watched = WatchedFiles { files, seen: stamps.clone(), loaded: stamps, last_error: None, load };
    tokio::spawn(renew(what, watched, sender));
    Ok(receiver)
}

struct WatchedFiles<L> {
    files: Vec<PathBuf>,
    /// The files at the last check.
    seen: Vec<Stamp>,
    /// The files before they were last loaded.
    loaded: Vec<Stamp>,
    /// The error of the last load, if it failed.
    last_error: Option<String>,
    load: L,
}

impl<L> WatchedFiles<L> {
    /// Checks the files. Returns the result of loading them if they have changed, or if a reload was `requested`.
    fn check<T, E: Display>(&mut self, requested: bool) -> Option<Result<T, String>>
    where
        L: Fn() -> Result<T, E>,
    {
        let stamps = stamps_of(&self.files);
        let settled = stamps == self.seen;
        self.seen = stamps;
        if !requested && (!settled || (self.seen == self.loaded && self.last_error.is_none())) {
            return None;
        }
        self.loaded = self.seen.clone();
        let before = self.last_error.take();
        let loaded = (self.load)().map_err(|error| error.to_string());
        self.last_error = loaded.as_ref().err().cloned();
        // An error is reported once, and after each explicit request.
        if loaded.is_err() && self.last_error == before && !requested { None } else { Some(loaded) }
    }
}

async fn renew<T, E, L>(what: &'static str, mut watched: WatchedFiles<L>, sender: watch::Sender<T>)
where
    T: Send + Sync + 'static,
    E: Display + 'static,
    L: Fn() -> Result<T, E> + Send + 'static,
{
    let mut checks = interval(LOOK_EVERY);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reload_requests = RELOAD_REQUESTS.subscribe();
    loop {
        let requested = tokio::select! {
            _ = checks.tick() => false,
            Ok(()) = reload_requests.changed() => true,
            () = sender.closed() => return,
        };
        // The file system may hang, so this runs on a separate thread.
        let checked = spawn_blocking(move || {
            let result = watched.check(requested);
            (watched, result)
        });
        // This fails only if `load` panics, which ends the process, or if the runtime stops.
        let Ok((returned, result)) = checked.await else { return };
        watched = returned;
        match result {
            None => {}
            Some(Ok(value)) => {
                metrics::counter!("raftmap_files_renewed_total", "what" => what).increment(1);
                if requested {
                    info!(what, "files loaded again");
                } else {
                    info!(what, "changed files loaded");
                }
                sender.send_replace(value);
            }
            Some(Err(reason)) => {
                metrics::counter!("raftmap_files_refused_total", "what" => what).increment(1);
                warn!(
                    what,
                    reason, "the changed files are invalid, and of no use: the previous ones stay in use"
                );
            }
        }
    }
}

/// Metadata that changes with a file's content or permissions. It also changes if another file replaces it, or if a
/// symbolic link is changed.
type Stamp = Option<[i128; 7]>;

fn stamps_of(files: &[PathBuf]) -> Vec<Stamp> {
    let stamp = |path: &Path| {
        let file = fs::metadata(path).ok()?;
        let (modified, changed) = ((file.mtime(), file.mtime_nsec()), (file.ctime(), file.ctime_nsec()));
        Some([
            file.dev().into(),
            file.ino().into(),
            file.len().into(),
            modified.0.into(),
            modified.1.into(),
            changed.0.into(),
            changed.1.into(),
        ])
    };
    files.iter().map(|path| stamp(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn until(receiver: &mut watch::Receiver<String>, wanted: &str) {
        let seen = receiver.wait_for(|value| value == wanted);
        tokio::time::timeout(Duration::from_secs(60), seen).await.expect("in time").expect("still watched");
    }

    #[tokio::test]
    async fn changed_files_are_loaded_and_invalid_ones_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "one").unwrap();
        let (tries, tried) = std::sync::mpsc::channel();
        let load = {
            let path = path.clone();
            move || {
                let text = fs::read_to_string(&path).map_err(|error| error.to_string())?;
                let _ = tries.send(text.clone());
                if text == "broken" { Err("it is broken".to_owned()) } else { Ok(text) }
            }
        };
        let mut receiver = of_files("test", vec![path.clone()], load).unwrap();
        assert_eq!(*receiver.borrow(), "one");

        fs::write(&path, "broken").unwrap();
        let tried =
            spawn_blocking(move || while tried.recv_timeout(Duration::from_secs(60)).unwrap() != "broken" {});
        tried.await.unwrap();
        assert_eq!(*receiver.borrow(), "one");

        // Deployments typically replace a file by another one.
        let other = folder.path().join("other");
        fs::write(&other, "sound!").unwrap();
        fs::rename(&other, &path).unwrap();
        until(&mut receiver, "sound!").await;
        fs::write(&other, "sound?").unwrap();
        fs::rename(&other, &path).unwrap();
        until(&mut receiver, "sound?").await;
    }

    #[test]
    fn a_file_is_not_read_while_it_changes_and_an_invalid_one_is_retried() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "one").unwrap();
        let (files, stamps) = (vec![path.clone()], stamps_of(std::slice::from_ref(&path)));
        let usable = std::sync::atomic::AtomicBool::new(false);
        let load = || {
            let text = fs::read_to_string(&path).map_err(|error| error.to_string())?;
            if usable.load(std::sync::atomic::Ordering::Relaxed) {
                Ok(text)
            } else {
                Err("not now".to_owned())
            }
        };
        let mut watched =
            WatchedFiles { files, seen: stamps.clone(), loaded: stamps, last_error: None, load };
        assert_eq!(watched.check(false), None);
        fs::write(&path, "").unwrap();
        assert_eq!(watched.check(false), None, "the file may be only partly written");
        fs::write(&path, "twice").unwrap();
        assert_eq!(watched.check(false), None);
        assert_eq!(watched.check(false), Some(Err("not now".to_owned())));
        assert_eq!(watched.check(false), None, "the error was already reported");
        usable.store(true, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(
            watched.check(false),
            Some(Ok("twice".to_owned())),
            "loading is retried although the file is unchanged"
        );
        assert_eq!(watched.check(false), None);
        assert_eq!(watched.check(true), Some(Ok("twice".to_owned())), "a reload was requested");
        usable.store(false, std::sync::atomic::Ordering::Relaxed);
        for _ in 0..2 {
            assert_eq!(
                watched.check(true),
                Some(Err("not now".to_owned())),
                "each requested reload reports the error"
            );
        }
    }

    #[tokio::test]
    async fn an_invalid_file_at_startup_is_an_error() {
        let load = || Err::<String, _>("no such thing");
        assert_eq!(of_files("test", Vec::new(), load).unwrap_err(), "no such thing");
    }
}
