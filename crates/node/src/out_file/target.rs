//! Resolves an output path.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use raftmap_os::files::DESCRIPTORS;
use rustix::fs::FileType;

/// The resolved target.
#[derive(Debug)]
pub(super) enum Target {
    /// The path of a regular file after all links. It may not exist yet.
    File(PathBuf),
    /// An open pipe, device or file, which is written directly.
    Open(File),
}

/// Maximum number of consecutive links, the same as in Linux.
const LINKS_MAX: usize = 40;

impl Target {
    /// Resolves `path`. A block device is only overwritten with `force`; otherwise, this fails with
    /// [`io::ErrorKind::AlreadyExists`].
    pub(super) fn of(path: &Path, force: bool) -> io::Result<Self> {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            let Some(name) = path.file_name() else { break };
            let folder = folder_of(&path).canonicalize()?;
            let at = folder.join(name);
            if folder == Path::new(DESCRIPTORS) || folder.starts_with("/proc") && folder.ends_with("fd") {
                return open_again(&at).map(Self::Open);
            }
            match fs::read_link(&at) {
                Ok(next) => path = folder.join(next),
                Err(_) => return Self::of_resolved(at, force),
            }
        }
        Self::of_resolved(path, force)
    }

    fn of_resolved(path: PathBuf, force: bool) -> io::Result<Self> {
        let kind = match fs::metadata(&path) {
            Ok(metadata) => metadata.file_type(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::File(path)),
            Err(error) => return Err(error),
        };
        if kind.is_file() {
            return Ok(Self::File(path));
        }
        if kind.is_block_device() && !force {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        OpenOptions::new().write(true).open(path).map(Self::Open)
    }
}

/// Duplicates an open file, such as `/dev/stdout` or `/dev/fd/3`. Other processes may write to the same file, so it is
/// never truncated.
fn open_again(path: &Path) -> io::Result<File> {
    let own = fs::canonicalize(DESCRIPTORS)?;
    let standard = match path.strip_prefix(own).ok().and_then(Path::to_str) {
        Some("1") => Some(rustix::stdio::stdout()),
        Some("2") => Some(rustix::stdio::stderr()),
        _ => None,
    };
    match standard {
        Some(open) => Ok(open.try_clone_to_owned()?.into()),
        None => OpenOptions::new().append(true).open(path),
    }
}

/// Makes the data in `file` durable, where that is supported.
pub(super) fn sync(file: &File) -> io::Result<()> {
    let kind = FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode);
    match kind {
        FileType::RegularFile | FileType::BlockDevice => file.sync_all(),
        // Pipes and terminals do not store data.
        _ => Ok(()),
    }
}

/// The parent folder of a file.
pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
