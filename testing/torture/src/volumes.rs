//! Disk images whose power can be cut. The data directory of each server is its own file system.
//!
//! ```text
//! FOLDER/pool.img         a file system whose files can share blocks (XFS), mounted on FOLDER/pool
//! FOLDER/pool/node-N.img  the disk image of server N, mounted on its data directory
//! ```
//!
//! To cut the power of a killed server, its image is copied as it is, and mounted again. Unsynced writes are in the page
//! cache of the inner file system, not in the image, unless the kernel has written them back, as it can on any machine.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftmap_raft::NodeId;

const POOL_BYTES: u64 = 64 << 30;
const IMAGE_BYTES: u64 = 4 << 30;
/// The minimum size that `mkfs.xfs` accepts.
const PROBE_BYTES: u64 = 300 << 20;

/// The disk images of a cluster. They are unmounted on drop, and the files are kept.
#[derive(Debug)]
pub(crate) struct Volumes {
    pool: PathBuf,
    /// The mount point of each image.
    mounted: Vec<(NodeId, PathBuf)>,
}

impl Volumes {
    /// Creates a disk image for each server, and mounts it on its data directory, which must be empty.
    ///
    /// # Errors
    /// Returns an error if privileges, loop devices, `mkfs.xfs` or space are missing.
    pub(crate) fn make(folder: &Path, data_dirs: &[(NodeId, PathBuf)]) -> io::Result<Self> {
        let pool = folder.join("pool");
        fs::create_dir_all(&pool)?;
        let image = folder.join("pool.img");
        make_image(&image, POOL_BYTES, &["-m", "reflink=1"])?;
        mount(&image, &pool)?;
        let mut volumes = Self { pool, mounted: Vec::new() };
        data_dirs.iter().try_for_each(|(id, dir)| volumes.add(*id, dir))?;
        Ok(volumes)
    }

    /// Creates a disk image for another server, and mounts it on its data directory, which must be empty.
    ///
    /// # Errors
    /// See [`Volumes::make`].
    pub(crate) fn add(&mut self, id: NodeId, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        make_image(&self.image(id), IMAGE_BYTES, &[])?;
        mount(&self.image(id), dir)?;
        self.mounted.push((id, dir.to_owned()));
        Ok(())
    }

    /// Removes the disk image of a server.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn forget(&mut self, id: NodeId) -> io::Result<()> {
        run(Command::new("umount").arg(self.dir(id)?))?;
        self.mounted.retain(|(owner, _)| *owner != id);
        fs::remove_file(self.image(id))
    }

    fn image(&self, id: NodeId) -> PathBuf {
        self.pool.join(format!("node-{id}.img"))
    }

    fn dir(&self, id: NodeId) -> io::Result<&Path> {
        let found = self.mounted.iter().find(|(owner, _)| *owner == id);
        found.map(|(_, dir)| dir.as_path()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Discards the unsynced writes of servers that were just killed.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn cut_power(&self, ids: &[NodeId]) -> io::Result<()> {
        // Copies all images first, since unmounting writes the page cache back.
        for id in ids {
            let copy = self.image(*id).with_extension("cut");
            run(Command::new("cp").arg("--reflink=always").arg(self.image(*id)).arg(copy))?;
        }
        for id in ids {
            run(Command::new("umount").arg(self.dir(*id)?))?;
            fs::rename(self.image(*id).with_extension("cut"), self.image(*id))?;
            mount(&self.image(*id), self.dir(*id)?)?;
        }
        Ok(())
    }

    /// Takes a snapshot of a server's disk, as a hypervisor does while the server runs.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn take_snapshot(&self, id: NodeId) -> io::Result<()> {
        let snapshot = self.image(id).with_extension("snapshot");
        run(Command::new("cp").arg("--reflink=always").arg(self.image(id)).arg(snapshot))
    }

    /// Replaces the disk of `id`, on which no server runs, with the snapshot of `original`. Inodes stay the same.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn restore(&self, id: NodeId, original: NodeId) -> io::Result<()> {
        run(Command::new("umount").arg(self.dir(id)?))?;
        fs::remove_file(self.image(id))?;
        let snapshot = self.image(original).with_extension("snapshot");
        run(Command::new("cp").arg("--reflink=always").arg(snapshot).arg(self.image(id)))?;
        mount(&self.image(id), self.dir(id)?)
    }

    /// Mounts copies of all images, since opening a log can change it.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn copies(&self) -> io::Result<Copies> {
        let mut copies = Copies { mounted: Vec::new(), images: Vec::new() };
        for (id, _) in &self.mounted {
            let (copy, dir) = (self.image(*id).with_extension("copy"), self.pool.join(format!("copy-{id}")));
            copies.images.push(copy.clone());
            run(Command::new("cp").arg("--reflink=always").arg(self.image(*id)).arg(&copy))?;
            fs::create_dir_all(&dir)?;
            mount(&copy, &dir)?;
            copies.mounted.push((*id, dir));
        }
        Ok(copies)
    }

    /// Fills the disk of a server, except for `free_bytes`.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn fill(&self, id: NodeId, free_bytes: u64) -> io::Result<()> {
        let dir = self.dir(id)?;
        let excess_blocks = || {
            let space = rustix::fs::statvfs(dir)?;
            io::Result::Ok((space.f_bavail.saturating_sub(free_bytes / space.f_frsize), space.f_frsize))
        };
        // In halves, because XFS refuses a large allocation that would leave only a MiB.
        while let (blocks @ 1.., block_bytes) = excess_blocks()? {
            let filled = fs::metadata(dir.join(FILLER)).map_or(0, |file| file.len());
            let range =
                [format!("--offset={filled}"), format!("--length={}", blocks.div_ceil(2) * block_bytes)];
            let allocated = run(Command::new("fallocate").args(range).arg(dir.join(FILLER)));
            // The server may have taken the rest meanwhile.
            if allocated.is_err() && excess_blocks()?.0 > 0 {
                return allocated;
            }
        }
        Ok(())
    }

    /// Frees the space that [`Self::fill`] took.
    ///
    /// # Errors
    /// Returns an error if the filler file cannot be removed.
    pub(crate) fn empty(&self, id: NodeId) -> io::Result<()> {
        match fs::remove_file(self.dir(id)?.join(FILLER)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

const FILLER: &str = "filler";

/// Copies of disk images, which are removed on drop.
#[derive(Debug)]
pub(crate) struct Copies {
    mounted: Vec<(NodeId, PathBuf)>,
    images: Vec<PathBuf>,
}

impl Copies {
    /// The mount point of each copy.
    pub(crate) fn dirs(&self) -> &[(NodeId, PathBuf)] {
        &self.mounted
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        for (_, dir) in &self.mounted {
            if let Err(error) = run(Command::new("umount").arg(dir)) {
                eprintln!("cannot unmount {}: {error}", dir.display());
            }
        }
        for image in &self.images {
            // Removing fails only if the copy was never created.
            let _gone = fs::remove_file(image);
        }
    }
}

impl Drop for Volumes {
    fn drop(&mut self) {
        for dir in self.mounted.iter().map(|(_, dir)| dir).chain([&self.pool]) {
            if let Err(error) = run(Command::new("umount").arg("--lazy").arg(dir)) {
                eprintln!("cannot unmount {}: {error}", dir.display());
            }
        }
    }
}

/// Checks in `folder` whether this machine supports disk images.
///
/// # Errors
/// Returns what is missing.
pub(crate) fn probe(folder: &Path) -> io::Result<()> {
    let (image, dir) = (folder.join("try.img"), folder.join("try"));
    fs::create_dir(&dir)?;
    make_image(&image, PROBE_BYTES, &["-m", "reflink=1"])?;
    mount(&image, &dir)?;
    fs::write(dir.join("one"), "content")?;
    let copied = run(Command::new("cp").arg("--reflink=always").arg(dir.join("one")).arg(dir.join("two")));
    run(Command::new("umount").arg(&dir))?;
    copied
}

fn make_image(path: &Path, bytes: u64, options: &[&str]) -> io::Result<()> {
    fs::File::create(path)?.set_len(bytes)?;
    run(Command::new("mkfs.xfs").arg("-q").args(options).arg(path))
}

fn mount(image: &Path, dir: &Path) -> io::Result<()> {
    // A copy has the same UUID as its original, which may be mounted, too.
    run(Command::new("mount").args(["-o", "loop,nouuid"]).arg(image).arg(dir))
}

/// Runs a command. If it fails, the error is its last line on standard error.
pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output =
        command.output().map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{name}: {}", errors.trim().lines().next_back().unwrap_or("failed"))))
}
