//! The real disk, through the operating system.
//!
//! Batches are synced with a separate call. Using `O_DIRECT` and `O_DSYNC` instead would save less than a tenth of the
//! time.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use raftmap_os::descriptors::retry;
use raftmap_os::files::{open_uncached, quota_free_bytes};
use rustix::io::Errno;

use super::locked::LockedFile;
use super::{Disk, DiskFile, Space};

/// The local file system. Writes and syncs go through libc, so that tests can inject failures into a running process.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

/// An open file.
#[derive(Debug)]
pub struct RealFile(pub(super) File);

/// New files are synced in pieces of this size, so that concurrent syncs wait for one piece only.
const PIECE_BYTES: u64 = 1 << 20;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

impl Disk for RealDisk {
    type File = RealFile;
    type Lock = LockedFile;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        // Only the server's user may read the data.
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            result => result,
        }
    }

    fn create(&self, path: &Path, len: u64) -> io::Result<RealFile> {
        let file = RealFile(retry(|| OpenOptions::new().read(true).write(true).create_new(true).open(path))?);
        let mut offset = 0;
        while offset < len {
            let chunk = usize::try_from(len - offset).unwrap_or(usize::MAX).min(ZEROES.len());
            file.write_at(&ZEROES[..chunk], offset)?;
            offset += chunk as u64;
            if offset.is_multiple_of(PIECE_BYTES) {
                file.sync_data()?;
            }
        }
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<RealFile> {
        Ok(RealFile(retry(|| OpenOptions::new().read(true).write(true).open(path))?))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Option<RealFile>> {
        Ok(retry(|| open_uncached(path))?.map(RealFile))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = retry(|| std::fs::read_dir(dir))?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        retry(|| File::open(dir))?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<LockedFile> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        Ok(LockedFile::new(file)?)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(path)?;
        let free_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
        Ok(Space {
            free_bytes: free_bytes.min(quota_free_bytes(path).unwrap_or(u64::MAX)),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        })
    }
}

impl DiskFile for RealFile {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let written = rustix::io::retry_on_intr(|| rustix::io::pwrite(&self.0, bytes, offset))?;
        if written == bytes.len() {
            return Ok(());
        }
        let what = format!("short write: {written} of {} bytes", bytes.len());
        Err(io::Error::new(io::ErrorKind::WriteZero, what))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let mut filled = 0;
        while filled < bytes.len() {
            let (rest, at) = (&mut bytes[filled..], offset + filled as u64);
            match rustix::io::pread(&self.0, rest, at) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => filled += count,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}
