//! Finds the value files at a start, and removes what a crash has left.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::file::ValueFile;
use super::folder::Folder;
use super::name::Name;
use crate::error::EngineError;

/// Opens the files, in the order of their addresses. No row refers to an address from `end` on, and the records there
/// may be incomplete, so they are cut off.
pub(super) fn recover(folder: &Arc<dyn Folder>, end: u64) -> Result<Vec<Arc<ValueFile>>, EngineError> {
    let failed = |error: io::Error| EngineError::new("open its value files", error);
    let mut found = folder.list().map_err(failed)?;
    found.sort_unstable_by_key(|(name, _)| (Reverse(name.generation()), *name));
    let mut files: BTreeMap<u64, Arc<ValueFile>> = BTreeMap::new();
    // If only the process has crashed, a packed file may not be durable yet. It must be before it replaces others.
    if !found.is_empty() {
        folder.sync_names().map_err(failed)?;
    }
    let mut has_removed = false;
    for (name, mut bytes) in found {
        if let Name::Plain { first } = name
            && first + bytes > end
        {
            bytes = end.saturating_sub(first);
            folder.truncate(name, bytes).map_err(failed)?;
        }
        let is_current = |file: &ValueFile| {
            let addresses = file.addresses();
            let before_end = files.range(..addresses.end).next_back();
            !addresses.is_empty()
                && before_end.is_none_or(|(_, newer)| newer.addresses().end <= addresses.start)
        };
        if let Some(file) = ValueFile::open(folder, name, bytes)?.filter(is_current) {
            files.insert(file.first, Arc::new(file));
        } else {
            folder.remove(name).map_err(failed)?;
            has_removed = true;
        }
    }
    // The addresses of removed files are used again.
    if has_removed {
        folder.sync_names().map_err(failed)?;
    }
    Ok(files.into_values().collect())
}
