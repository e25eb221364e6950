//! Writes the output of commands: regular files atomically, anything else directly.

mod target;

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use raftmap_log::LockedFile;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use self::target::{Target, folder_of};

/// A regular file is synced after so many bytes. A server may have its log on the same disk, and would wait for all that
/// one sync writes.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// The output of a command. All commands with an output file use this.
///
/// A regular file is written as FILE.partial, and renamed at the end. If this is dropped before, the partial file is
/// deleted. If the path is a symbolic link, its target is written in this way. Pipes, devices and open files
/// (`/dev/stdout`) are written directly. `-` stands for standard output.
#[derive(Debug)]
pub struct OutFile(Kind);

#[derive(Debug)]
enum Kind {
    Regular(Partial),
    Stream { path: PathBuf, file: BufWriter<File> },
}

/// A file that is being written under a temporary name.
#[derive(Debug)]
struct Partial {
    /// The final path.
    path: PathBuf,
    partial: PathBuf,
    force: bool,
    file: BufWriter<LockedFile>,
    unsynced_bytes: usize,
    placed: bool,
}

/// Why a file could not be written.
#[derive(Debug, thiserror::Error)]
pub enum OutFileError {
    /// A file with this name exists.
    #[error("{} exists already; --force replaces it", .0.display())]
    Exists(PathBuf),
    /// Another process is writing it.
    #[error("{} is being written by another process", .0.display())]
    InUse(PathBuf),
    /// An operation on a file failed.
    #[error("cannot {operation} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl OutFile {
    /// Opens `path` for writing. An existing file is only replaced with `force`, and only at the end. A partial file of
    /// an earlier attempt is overwritten.
    ///
    /// # Errors
    /// Fails if the file exists, if another process is writing it, or if it cannot be written.
    pub fn create(path: &Path, force: bool) -> Result<Self, OutFileError> {
        if path.as_os_str() == "-" {
            return Self::stdout();
        }
        let target = Target::of(path, force).map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => OutFileError::Exists(path.to_owned()),
            _ => failed("write to", path)(source),
        })?;
        match target {
            Target::File(found) => match Partial::create(&found, force) {
                Err(OutFileError::Exists(_)) => Err(OutFileError::Exists(path.to_owned())),
                created => created.map(|file| Self(Kind::Regular(file))),
            },
            Target::Open(file) => Ok(Self::stream(path, file)),
        }
    }

    /// Opens standard output for writing.
    ///
    /// # Errors
    /// Fails if it is closed.
    pub fn stdout() -> Result<Self, OutFileError> {
        let path = Path::new("standard output");
        let file = rustix::stdio::stdout().try_clone_to_owned().map_err(failed("write to", path))?;
        Ok(Self::stream(path, file.into()))
    }

    fn stream(path: &Path, file: File) -> Self {
        Self(Kind::Stream { path: path.to_owned(), file: BufWriter::new(file) })
    }

    /// Whether this is a regular file, which appears only when it is complete, and can be restarted.
    pub fn is_whole(&self) -> bool {
        matches!(self.0, Kind::Regular(_))
    }

    /// Sets the permissions of the file. By default, only its owner can read it.
    ///
    /// # Errors
    /// Fails if the permissions cannot be set.
    pub fn with_mode(self, mode: u32) -> Result<Self, OutFileError> {
        if let Kind::Regular(Partial { partial, file, .. }) = &self.0 {
            let set = file.get_ref().set_permissions(Permissions::from_mode(mode));
            set.map_err(failed("set the permissions of", partial))?;
        }
        Ok(self)
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// Fails if they cannot be written.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), OutFileError> {
        match &mut self.0 {
            Kind::Regular(file) => file.write(bytes),
            Kind::Stream { path, file } => file.write_all(bytes).map_err(failed("write to", path)),
        }
    }

    /// Starts again with an empty file. Returns `false` if that is not possible, because data was written directly.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn restart(&mut self) -> Result<bool, OutFileError> {
        let Kind::Regular(Partial { partial, file, .. }) = &mut self.0 else { return Ok(false) };
        let begin = |file: &mut BufWriter<LockedFile>| -> io::Result<()> {
            file.flush()?;
            file.get_ref().set_len(0)?;
            io::Seek::rewind(&mut **file.get_mut())
        };
        begin(file).map_err(failed("write", partial))?;
        Ok(true)
    }

    /// Makes the written data durable. A regular file keeps its temporary name.
    ///
    /// # Errors
    /// Fails if the data cannot be written.
    pub fn sync(&mut self) -> Result<(), OutFileError> {
        match &mut self.0 {
            Kind::Regular(file) => file.sync(),
            Kind::Stream { path, file } => {
                let synced = file.flush().and_then(|()| target::sync(file.get_ref()));
                synced.map_err(failed("write to", path))
            }
        }
    }

    /// Makes the data durable, and renames a regular file to its final name.
    ///
    /// # Errors
    /// Fails if a file with this name exists by now, or if the data cannot be written.
    pub fn commit(mut self) -> Result<(), OutFileError> {
        self.sync()?;
        match self.0 {
            Kind::Regular(file) => file.commit(),
            Kind::Stream { .. } => Ok(()),
        }
    }
}

impl Partial {
    fn create(path: &Path, force: bool) -> Result<Self, OutFileError> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".partial");
        let partial = path.with_file_name(name);
        if !force && path.try_exists().map_err(failed("check", path))? {
            return Err(OutFileError::Exists(path.to_owned()));
        }
        let is_left_over = partial.exists();
        // Backups contain the whole map, so only the owner can read the file.
        let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&partial);
        let file = opened.map_err(failed("create", &partial))?;
        let file = match LockedFile::new(file) {
            Ok(file) => file,
            Err(TryLockError::WouldBlock) => return Err(OutFileError::InUse(partial)),
            Err(TryLockError::Error(error)) => return Err(failed("lock", &partial)(error)),
        };
        if !is_at(&file, &partial) {
            // Another process renamed or deleted the file after it was opened here and before it was locked. It may be
            // a complete file by now.
            return Err(OutFileError::InUse(partial));
        }
        if is_left_over {
            file.set_permissions(Permissions::from_mode(0o600)).map_err(failed("protect", &partial))?;
        }
        file.set_len(0).map_err(failed("write", &partial))?;
        Ok(Self {
            path: path.to_owned(),
            partial,
            force,
            file: BufWriter::new(file),
            unsynced_bytes: 0,
            placed: false,
        })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), OutFileError> {
        self.file.write_all(bytes).map_err(failed("write", &self.partial))?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), OutFileError> {
        self.unsynced_bytes = 0;
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(failed("sync", &self.partial))
    }

    fn commit(mut self) -> Result<(), OutFileError> {
        match rename(&self.partial, &self.path, self.force) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(OutFileError::Exists(self.path.clone()));
            }
            renamed => renamed.map_err(failed("rename", &self.partial))?,
        }
        self.placed = true;
        let folder = folder_of(&self.path);
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed("sync", folder))
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if !self.placed {
            // If deleting fails, the next attempt overwrites the file.
            let _failed = fs::remove_file(&self.partial);
        }
    }
}

/// Renames a file. An existing one with the new name is only replaced with `force`.
fn rename(from: &Path, to: &Path, force: bool) -> io::Result<()> {
    if force {
        return fs::rename(from, to);
    }
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Not all file systems support that atomically.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) if !to.try_exists()? => fs::rename(from, to),
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => Err(io::ErrorKind::AlreadyExists.into()),
        renamed => Ok(renamed?),
    }
}

/// Whether `path` currently refers to `file`.
fn is_at(file: &File, path: &Path) -> bool {
    let file_id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    let named = fs::metadata(path).map(file_id).ok();
    named.is_some() && named == file.metadata().map(file_id).ok()
}

fn failed<E: Into<io::Error>>(
    operation: &'static str,
    path: &Path,
) -> impl FnOnce(E) -> OutFileError + use<E> {
    let path = path.to_owned();
    move |source| OutFileError::Io { operation, path, source: source.into() }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::{FileTypeExt, symlink};

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let names =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_appears_only_when_it_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("b");
        let mut file = OutFile::create(&path, false).unwrap();
        file.write(b"half").unwrap();
        file.sync().unwrap();
        assert_eq!(fs::metadata(folder.path().join("b.partial")).unwrap().mode() & 0o777, 0o600);
        assert_eq!(names(folder.path()), ["b.partial"]);
        assert!(matches!(OutFile::create(&path, true), Err(OutFileError::InUse(_))));
        drop(file);
        assert_eq!(names(folder.path()), [""; 0]);

        fs::write(folder.path().join("b.partial"), "of an attempt that was killed").unwrap();
        let mut file = OutFile::create(&path, false).unwrap();
        file.write(b"of another server").unwrap();
        file.restart().unwrap();
        file.write(b"whole").unwrap();
        file.commit().unwrap();
        assert_eq!(
            (names(folder.path()), fs::read(&path).unwrap()),
            (vec!["b".to_owned()], b"whole".to_vec())
        );
    }

    /// Another process opens the partial file, and gets its lock after it was renamed.
    #[test]
    fn a_renamed_file_is_not_mistaken_for_a_partial_one() {
        let folder = tempfile::tempdir().unwrap();
        let (path, partial) = (folder.path().join("b"), folder.path().join("b.partial"));
        let mut file = OutFile::create(&path, false).unwrap();
        file.write(b"whole").unwrap();
        let opened = OpenOptions::new().write(true).open(&partial).unwrap();
        assert!(is_at(&opened, &partial));
        file.commit().unwrap();
        opened.try_lock().unwrap();
        assert!(!is_at(&opened, &partial));
        fs::write(&partial, "another one").unwrap();
        assert!(!is_at(&opened, &partial));
    }

    #[test]
    fn an_existing_file_is_replaced_only_with_force() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("b");
        let late = OutFile::create(&path, false).unwrap();
        fs::write(&path, "precious").unwrap();
        assert!(matches!(late.commit(), Err(OutFileError::Exists(_))), "the file was created meanwhile");
        assert!(matches!(OutFile::create(&path, false), Err(OutFileError::Exists(_))));
        assert_eq!(fs::read(&path).unwrap(), b"precious");
        let mut file = OutFile::create(&path, true).unwrap();
        file.write(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"precious", "the old file stays until the new one is complete");
        file.commit().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
    #[test]
    fn a_link_is_kept_and_its_target_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (link, other, file) =
            (folder.path().join("latest"), folder.path().join("other"), folder.path().join("disk/b"));
        fs::create_dir(folder.path().join("disk")).unwrap();
        symlink("other", &link).unwrap();
        symlink(&file, &other).unwrap();
        for (force, text) in [(false, "first"), (true, "second")] {
            let mut out = OutFile::create(&link, force).unwrap();
            out.write(text.as_bytes()).unwrap();
            assert!(out.is_whole() && out.restart().unwrap());
            out.write(text.as_bytes()).unwrap();
            out.commit().unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), text);
        }
        assert!(matches!(OutFile::create(&link, false), Err(OutFileError::Exists(_))));
        assert_eq!(fs::read_link(&link).unwrap(), Path::new("other"));
        assert_eq!(names(folder.path()), ["disk", "latest", "other"]);
        let cycle = folder.path().join("cycle");
        symlink("cycle", &cycle).unwrap();
        OutFile::create(&cycle, true).unwrap_err();
    }

    #[test]
    fn pipes_and_open_files_are_written_directly() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let reader = std::thread::spawn({
            let path = path.clone();
            move || fs::read_to_string(path).unwrap()
        });
        let mut out = OutFile::create(&path, true).unwrap();
        assert!(!out.is_whole() && !out.restart().unwrap());
        out.write(b"piped").unwrap();
        out.commit().unwrap();
        assert_eq!(reader.join().unwrap(), "piped");
        assert!(fs::metadata(&path).unwrap().file_type().is_fifo());

        let mut open = File::create(folder.path().join("log")).unwrap();
        open.write_all(b"before, ").unwrap();
        let mut out = OutFile::create(Path::new(&format!("/dev/fd/{}", open.as_raw_fd())), true).unwrap();
        out.write(b"after").unwrap();
        out.commit().unwrap();
        assert_eq!(fs::read_to_string(folder.path().join("log")).unwrap(), "before, after");
    }

    #[test]
    fn paths_that_cannot_be_written_are_refused_and_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        for path in [folder.path(), &socket, &folder.path().join("missing/b")] {
            assert!(matches!(OutFile::create(path, true), Err(OutFileError::Io { .. })), "{path:?}");
        }
        assert!(fs::metadata(&socket).unwrap().file_type().is_socket());
        assert!(!fs::metadata("/dev/null").unwrap().is_file());
        OutFile::create(Path::new("/dev/null"), true).unwrap().commit().unwrap();
        assert!(!fs::metadata("/dev/null").unwrap().is_file());
    }
}
