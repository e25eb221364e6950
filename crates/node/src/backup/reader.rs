//! Reads and verifies a backup file as its bytes arrive.

use std::io::{self, Read};

use bytes::{Bytes, BytesMut};
use raftmap_raft::GroupId;
use raftmap_state::{CHUNK_HEAD_BYTES, Discarded, Ingest, SnapshotError, SnapshotInstall, chunk_bytes};
use xxhash_rust::xxh3::Xxh3;

use super::error::BackupError;
use super::header::{BackupHeader, FIXED_BYTES, TRAILER_BYTES, TRAILER_DIGEST_AT, encode_trailer};

/// Describes a complete backup file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    /// The header of the file.
    pub header: BackupHeader,
    /// Number of keys, including expired ones that are not deleted yet.
    pub keys: u64,
    /// The length of the file.
    pub bytes: u64,
    /// XXH3 (128 bits) of the file without its last 16 bytes, which contain this digest.
    pub digest: u128,
}

/// Verifies a backup file and passes its rows to an [`Ingest`].
pub struct BackupReader<I: Ingest> {
    stage: Stage<I>,
    header: Option<BackupHeader>,
    /// Received bytes that are not processed yet. Between two calls, this is less than one part.
    buffer: BytesMut,
    /// Position of the buffer in the file.
    at: u64,
    hash: Xxh3,
}

enum Stage<I: Ingest> {
    Header(I),
    /// Expects the first chunk, which is the snapshot's header.
    State(I),
    Chunks(Box<SnapshotInstall<I>>),
    Done(Box<SnapshotInstall<I>>, u128),
    Refused,
}

impl<I: Ingest> BackupReader<I> {
    /// Creates a reader that passes the rows to `ingest`.
    pub fn new(ingest: I) -> Self {
        let (buffer, hash) = (BytesMut::new(), Xxh3::new());
        Self { stage: Stage::Header(ingest), header: None, buffer, at: 0, hash }
    }

    /// The header, once it was read.
    pub fn header(&self) -> Option<&BackupHeader> {
        self.header.as_ref()
    }

    /// Whether the whole file was read and is valid.
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Done(..))
    }

    /// Processes the next bytes of the file.
    ///
    /// # Errors
    /// Fails at the first damaged part. No further bytes are accepted then.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.buffer.extend_from_slice(bytes);
        while let Some(len) = self.part_bytes()?.filter(|len| *len <= self.buffer.len()) {
            let part = self.buffer.split_to(len).freeze();
            let stage = std::mem::replace(&mut self.stage, Stage::Refused);
            self.stage = self.process(stage, part)?;
            self.at += len as u64;
        }
        Ok(())
    }

    /// Returns a summary of the file and its snapshot, which the caller must finish.
    ///
    /// # Errors
    /// Fails if the file is incomplete.
    pub fn finish(self) -> Result<(BackupSummary, SnapshotInstall<I>), BackupError> {
        let received = self.at + self.buffer.len() as u64;
        match (self.stage, self.header) {
            (Stage::Done(install, digest), Some(header)) => {
                let summary = BackupSummary { header, keys: install.keys(), bytes: received, digest };
                Ok((summary, *install))
            }
            (Stage::Refused, _) => Err(BackupError::Refused),
            _ => Err(BackupError::Truncated { at: received }),
        }
    }

    /// Returns the length of the next part, if known yet.
    fn part_bytes(&mut self) -> Result<Option<usize>, BackupError> {
        let buffer = &self.buffer;
        let known = match &self.stage {
            Stage::Header(_) => buffer.get(..FIXED_BYTES).map(BackupHeader::bytes_of).transpose(),
            Stage::Chunks(install) if install.is_complete() => Ok(Some(TRAILER_BYTES)),
            Stage::State(_) | Stage::Chunks(_) => buffer
                .first_chunk::<CHUNK_HEAD_BYTES>()
                .map(|head| chunk_bytes(head).map_err(|source| BackupError::Chunk { at: self.at, source }))
                .transpose(),
            Stage::Done(..) if buffer.is_empty() => Ok(None),
            Stage::Done(..) => Err(BackupError::Trailing { at: self.at }),
            Stage::Refused => Err(BackupError::Refused),
        };
        if known.is_err() {
            self.stage = Stage::Refused;
        }
        known
    }

    fn process(&mut self, stage: Stage<I>, part: Bytes) -> Result<Stage<I>, BackupError> {
        let at = self.at;
        let to_backup_error = |source| match source {
            SnapshotError::Engine(error) => BackupError::Store(error),
            source => BackupError::Chunk { at, source },
        };
        match stage {
            Stage::Header(ingest) => {
                self.header = Some(BackupHeader::decode(&part)?);
                self.hash.update(&part);
                Ok(Stage::State(ingest))
            }
            Stage::State(ingest) => {
                self.hash.update(&part);
                let group = self.header.as_ref().map_or(GroupId::DEFAULT, |header| header.group);
                let install = SnapshotInstall::new(group, &part, ingest).map_err(to_backup_error)?;
                match self.header.as_ref().is_some_and(|header| header.describes(install.header())) {
                    true => Ok(Stage::Chunks(Box::new(install))),
                    false => Err(BackupError::Contradiction),
                }
            }
            Stage::Chunks(mut install) if !install.is_complete() => {
                self.hash.update(&part);
                install.take(&part).map_err(to_backup_error)?;
                Ok(Stage::Chunks(install))
            }
            Stage::Chunks(install) => Ok(Stage::Done(install, self.verify_trailer(&part)?)),
            Stage::Done(..) | Stage::Refused => Err(BackupError::Refused),
        }
    }

    /// Verifies the trailer, and returns the digest.
    fn verify_trailer(&mut self, trailer: &[u8]) -> Result<u128, BackupError> {
        let (before_digest, digest) = trailer.split_at(TRAILER_DIGEST_AT);
        if before_digest != encode_trailer(self.at) {
            return Err(BackupError::End { at: self.at });
        }
        self.hash.update(before_digest);
        let written = digest.try_into().map_or(0, u128::from_le_bytes);
        let found = self.hash.digest128();
        if found == written { Ok(found) } else { Err(BackupError::Digest { found, written }) }
    }
}

/// Number of bytes that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// Reads the start of a file, up to its header. Also returns the bytes that it has read.
pub(super) fn read_header(file: &mut impl Read) -> Result<(BackupHeader, io::Cursor<Vec<u8>>), BackupError> {
    let (mut reader, mut start) = (BackupReader::new(Discarded), Vec::new());
    while reader.header.is_none() {
        let before = start.len();
        let wanted = reader.part_bytes()?.unwrap_or(FIXED_BYTES) - before;
        if file.take(wanted as u64).read_to_end(&mut start)? == 0 {
            return Err(BackupError::Truncated { at: before as u64 });
        }
        reader.feed(&start[before..])?;
    }
    Ok((reader.header.expect("the loop has ended"), io::Cursor::new(start)))
}

/// Reads a file into `ingest`. `read` is called with the number of bytes after each read.
///
/// # Errors
/// Fails if the file cannot be read, or is damaged or incomplete.
pub fn read_from<I: Ingest>(
    mut file: impl Read,
    ingest: I,
    mut read: impl FnMut(u64),
) -> Result<(BackupSummary, SnapshotInstall<I>), BackupError> {
    let mut reader = BackupReader::new(ingest);
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return reader.finish(),
            Ok(len) => {
                reader.feed(&buffer[..len])?;
                read(len as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // The backup's own digest decides, whatever a decompressor finds after its end, such as padding.
            Err(_) if reader.is_complete() => return reader.finish(),
            Err(error) => return Err(error.into()),
        }
    }
}
