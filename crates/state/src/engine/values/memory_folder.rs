//! A [`Folder`] in memory, which gives no more guarantees than a disk does.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use fastrand::Rng;
use raftmap_os::descriptors::retry;
use rustix::io::Errno;

use super::folder::Folder;
use super::name::Name;
use crate::mutex::locked;

/// How many more changes a simulated disk makes until its power fails. Clones share the count.
#[derive(Clone, Debug)]
pub(in crate::engine) struct Power(Arc<AtomicU64>);

impl Power {
    pub(in crate::engine) fn lasting(changes: u64) -> Self {
        Self(Arc::new(AtomicU64::new(changes)))
    }

    /// Counts a change, or fails.
    pub(in crate::engine) fn spend(&self) -> io::Result<()> {
        let left = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        left.map(drop).map_err(|_| io::Error::other("the simulated power failed"))
    }

    pub(in crate::engine) fn left(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(in crate::engine) struct MemoryFolder {
    state: Mutex<State>,
    power: Power,
    /// How many of the next attempts to open something lack a descriptor.
    refused_opens: AtomicU64,
}

#[derive(Clone, Debug, Default)]
struct State {
    /// The numbers of the files.
    names: BTreeMap<Name, u64>,
    synced_names: BTreeMap<Name, u64>,
    files: BTreeMap<u64, File>,
    /// Whether there is no space to append.
    is_full: bool,
}

#[derive(Clone, Debug, Default)]
struct File {
    content: Vec<u8>,
    synced_bytes: usize,
}

impl MemoryFolder {
    pub(in crate::engine) fn new(power: Power) -> Self {
        Self::with(State::default(), power)
    }

    fn with(state: State, power: Power) -> Self {
        Self { state: Mutex::new(state), power, refused_opens: AtomicU64::default() }
    }

    /// An independent folder with the same content, synced or not.
    pub(in crate::engine) fn copy(&self, power: Power) -> Self {
        Self::with(locked(&self.state).clone(), power)
    }

    /// The folder after a power failure. Each change of a name that was not synced may be lost by itself.
    pub(in crate::engine) fn after_crash(&self, rng: &mut Rng, power: Power) -> Self {
        let State { names, mut synced_names, mut files, is_full } = locked(&self.state).clone();
        synced_names.retain(|name, _| names.contains_key(name) || rng.bool());
        for (name, number) in names {
            if synced_names.get(&name) != Some(&number) && rng.bool() {
                // A file that was renamed has only one name.
                synced_names.retain(|_, other| *other != number);
                synced_names.insert(name, number);
            }
        }
        files.retain(|number, _| synced_names.values().any(|named| named == number));
        for File { content, synced_bytes } in files.values_mut() {
            content.truncate(rng.usize(*synced_bytes..=content.len()));
            let garbled_from = rng.usize(*synced_bytes..=content.len());
            content[garbled_from..].fill(0);
            *synced_bytes = content.len();
        }
        Self::with(State { names: synced_names.clone(), synced_names, files, is_full }, power)
    }

    #[cfg(test)]
    pub(super) fn set_full(&self, is_full: bool) {
        locked(&self.state).is_full = is_full;
    }

    #[cfg(test)]
    pub(super) fn refuse_opens(&self, count: u64) {
        self.refused_opens.store(count, Ordering::Relaxed);
    }

    fn take_descriptor(&self) -> io::Result<()> {
        let refuse = || {
            self.refused_opens.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
        };
        retry(|| if refuse().is_ok() { Err(Errno::MFILE.into()) } else { Ok(()) })
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> Option<T>) -> io::Result<T> {
        self.power.spend()?;
        change(&mut locked(&self.state)).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl State {
    fn file(&mut self, name: Name) -> Option<&mut File> {
        self.files.get_mut(self.names.get(&name)?)
    }
}

impl Folder for MemoryFolder {
    fn path(&self, name: Name) -> PathBuf {
        name.to_string().into()
    }

    fn list(&self) -> io::Result<Vec<(Name, u64)>> {
        let State { names, files, .. } = &*locked(&self.state);
        Ok(names.iter().map(|(name, number)| (*name, files[number].content.len() as u64)).collect())
    }

    fn create(&self, name: Name) -> io::Result<()> {
        self.take_descriptor()?;
        let replaced = self.change(|state| {
            let number = state.files.last_key_value().map_or(0, |(last, _)| last + 1);
            state.files.insert(number, File::default());
            Some(state.names.insert(name, number))
        })?;
        replaced.map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
    }

    fn append(&self, name: Name, bytes: &[u8]) -> io::Result<()> {
        if locked(&self.state).is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.change(|state| state.file(name).map(|file| file.content.extend_from_slice(bytes)))
    }

    fn sync(&self, name: Name, _: bool) -> io::Result<()> {
        self.change(|state| state.file(name).map(|file| file.synced_bytes = file.content.len()))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.take_descriptor()?;
        self.change(|State { names, synced_names, files, .. }| {
            files.retain(|number, _| names.values().any(|named| named == number));
            synced_names.clone_from(names);
            Some(())
        })
    }

    fn read(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.take_descriptor()?;
        let mut state = locked(&self.state);
        let content = &state.file(name).ok_or(io::ErrorKind::NotFound)?.content;
        let part = usize::try_from(offset).ok().and_then(|offset| content.get(offset..)?.get(..buffer.len()));
        buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// Every other record counts as cached, so that both kinds of reads run.
    fn read_cached(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        if offset.is_multiple_of(2) { self.read(name, offset, buffer).map(|()| true) } else { Ok(false) }
    }

    fn drop_cache(&self, _: Name) -> io::Result<()> {
        Ok(())
    }

    fn overwrite(&self, name: Name, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|state| {
            let rest = state.file(name)?.content.get_mut(usize::try_from(offset).ok()?..)?;
            rest.get_mut(..bytes.len())?.copy_from_slice(bytes);
            Some(())
        })
    }

    fn truncate(&self, name: Name, bytes: u64) -> io::Result<()> {
        self.change(|state| {
            let file = state.file(name)?;
            file.content.truncate(usize::try_from(bytes).ok()?);
            file.synced_bytes = file.content.len();
            Some(())
        })
    }

    fn rename(&self, from: Name, to: Name) -> io::Result<()> {
        self.change(|state| state.names.remove(&from).map(|number| state.names.insert(to, number))).map(drop)
    }

    fn remove(&self, name: Name) -> io::Result<()> {
        self.change(|state| state.names.remove(&name)).map(drop)
    }
}
