//! `--enable-log-rotation`: limits the size of a log file, and the number and age of its predecessors.
//!
//! These have etcd's names: `etcd.log` becomes `etcd-2030-01-31T23-59-59.000.log`, with the time in UTC.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Map, Value};
use time::OffsetDateTime;

/// The form of the time in a name.
const TIME_PATTERN: &str = "0000-00-00T00-00-00.000";
const DEFAULT_MIB: u64 = 100;

/// How a log file is rotated.
#[derive(Clone, Debug)]
pub struct Rotation {
    path: PathBuf,
    bytes_max: u64,
    age_max: Option<Duration>,
    backups_max: Option<usize>,
    compresses: bool,
}

impl Rotation {
    /// `json` is the value of `--log-rotation-config-json`. As in Go, its keys can have any letter case.
    pub(super) fn of(path: PathBuf, json: &str) -> Result<Self, String> {
        let options: Map<String, Value> = serde_json::from_str(json).map_err(|_| "use a JSON object")?;
        let find =
            |name: &str| options.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, it)| it);
        let limit = |name: &str| {
            let number =
                find(name).map_or(Some(0), Value::as_u64).ok_or(format!("{name} must be a number"))?;
            Ok::<_, String>(Some(number).filter(|number| *number > 0))
        };
        Ok(Self {
            path,
            bytes_max: limit("maxsize")?.unwrap_or(DEFAULT_MIB).saturating_mul(1 << 20),
            age_max: limit("maxage")?.map(|days| Duration::from_secs(days.saturating_mul(86_400))),
            backups_max: limit("maxbackups")?.map(|count| usize::try_from(count).unwrap_or(usize::MAX)),
            compresses: find("compress") == Some(&Value::Bool(true)),
        })
    }

    /// If the file is full, renames it, and calls `reopen` to continue in a new one. No line is lost meanwhile.
    ///
    /// # Errors
    /// Fails if a file cannot be changed. The log then continues in the file that is open.
    pub fn rotate_if_full(&self, reopen: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let bytes = match fs::metadata(&self.path) {
            // An earlier call has renamed it, and could not open the next.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return reopen(&self.path),
            found => found?.len(),
        };
        if bytes < self.bytes_max {
            return Ok(());
        }
        let (start, end) = self.around_time();
        let backup =
            self.path.with_file_name(format!("{start}{}{end}", time_text(OffsetDateTime::now_utc())));
        fs::rename(&self.path, &backup)?;
        reopen(&self.path)?;
        // First, since the disk may have no room for the compressed copy.
        self.remove_old()?;
        if self.compresses { compress(&backup) } else { Ok(()) }
    }

    /// What the name of a backup has before and after its time.
    fn around_time(&self) -> (String, String) {
        let start = format!("{}-", self.path.file_stem().unwrap_or_default().to_string_lossy());
        (start, self.path.extension().map(|it| format!(".{}", it.to_string_lossy())).unwrap_or_default())
    }

    fn remove_old(&self) -> io::Result<()> {
        let (start, end) = self.around_time();
        let is_backup = |name: &str| {
            let time =
                name.strip_prefix(&start).and_then(|rest| rest.trim_end_matches(".gz").strip_suffix(&end));
            time.is_some_and(|time| time.replace(|letter: char| letter.is_ascii_digit(), "0") == TIME_PATTERN)
        };
        let mut backups = fs::read_dir(self.path.with_file_name("."))?.collect::<io::Result<Vec<_>>>()?;
        backups.retain(|entry| entry.file_name().to_str().is_some_and(is_backup));
        backups.sort_by_key(fs::DirEntry::file_name);
        for (newer, backup) in backups.iter().rev().enumerate() {
            let age = SystemTime::now().duration_since(backup.metadata()?.modified()?).unwrap_or_default();
            if self.backups_max.is_some_and(|max| newer >= max) || self.age_max.is_some_and(|max| age > max) {
                fs::remove_file(backup.path())?;
            }
        }
        Ok(())
    }
}

fn time_text(time: OffsetDateTime) -> String {
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second, ms) = time.to_hms_milli();
    format!("{year:04}-{:02}-{day:02}T{hour:02}-{minute:02}-{second:02}.{ms:03}", u8::from(month))
}

fn compress(path: &Path) -> io::Result<()> {
    let mut encoder = GzEncoder::new(File::create(path.with_added_extension("gz"))?, Compression::fast());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backups_beyond_their_number_or_age_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let create = |name: &str| File::create(folder.path().join(name)).unwrap();
        let exists = |name: &str| folder.path().join(name).exists();
        let [beyond, kept, aged] = [1, 2, 3].map(|day| format!("a-2020-01-0{day}T00-00-00.000.log.gz"));
        for name in [&beyond, &kept, "a-notes.log"] {
            create(name);
        }
        create(&aged).set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let json = r#"{"MaxSize": 1, "maxage": 7, "maxbackups": 3, "compress": true}"#;
        let rotation = Rotation::of(folder.path().join("a.log"), json).unwrap();

        create("a.log").set_len((1 << 20) - 1).unwrap();
        rotation.rotate_if_full(|_| panic!("the file is not full")).unwrap();
        create("a.log").set_len(1 << 20).unwrap();
        rotation.rotate_if_full(|_| create("a.log").sync_all()).unwrap();
        assert_eq!([&beyond, &kept, &aged, "a-notes.log"].map(exists), [false, true, false, true]);
        let files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        assert_eq!(files.filter(|path| path.extension().unwrap() == "gz").count(), 2);
    }
}
