//! Frees the space of values that no row refers to, and of history that is no longer kept.
//!
//! Nothing counts garbage as it arises. Instead, a *pass* reads the rows of a snapshot, which are small, and finds the
//! values in use. So there are no counters that a crash could make wrong, and a put need not read the row that it
//! replaces. A value that is unused once stays so, because rows only get addresses from the rows that they replace.
//!
//! [`Pass::mark`] chooses *groups* of value files, and [`Pass::sweep`] replaces each group by one file with the values
//! in use. Each server cleans on its own schedule, which does not affect reads, snapshots or digests.

mod plan;
pub mod references;

use bytes::Bytes;

use self::plan::{Limits, Tally};
pub use self::references::{StoredRows, StoredView, references};
use super::values::record_bytes;
use super::values::store::ValueStore;
use crate::error::EngineError;
use crate::format::layout::{Kept, Owner, Use};
use crate::model::address::Address;

/// The most records that one pass copies. It holds their addresses in memory.
const RECORDS_MAX: usize = 1 << 20;
/// How many obsolete rows are removed at once.
const OBSOLETE_ROWS_MAX: usize = 1024;

/// How much a pass may copy for what it frees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Less than it frees.
    Usual,
    /// Up to seven times as much. Mere overwrites do not justify that, since they would cause it again and again.
    Thorough,
}

/// What the value files and the history hold, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The current values that are in value files.
    pub value_bytes: u64,
    /// The kept history of the versioned map, with its values.
    pub history_bytes: u64,
    /// What is no longer needed, and not yet deleted.
    pub garbage_bytes: u64,
    /// What the cleaner or a merge has freed, but an open view keeps on disk.
    pub held_bytes: u64,
    /// The first revision of the kept history.
    pub kept_from: i64,
}

/// The free space on the disk.
#[derive(Clone, Copy, Debug)]
pub struct FreeSpace {
    /// How much the cleaner may write.
    pub bytes: u64,
    pub is_short: bool,
}

/// An engine, as the cleaner sees it.
pub trait Cleanable {
    type View: StoredView;

    fn store(&self) -> &ValueStore;

    fn view(&self) -> Self::View;

    fn free_space(&self) -> Result<FreeSpace, EngineError>;

    /// Removes rows that nothing reads or writes.
    fn remove_rows(&self, keys: Vec<Bytes>) -> Result<(), EngineError>;

    /// Makes all commits so far durable.
    fn persist(&self) -> Result<(), EngineError>;

    /// The size of all tables of history, and of those that are entirely before this key.
    fn history_bytes(&self, first_kept: &[u8]) -> (u64, u64);

    /// Drops the tables of history that are entirely before this key.
    fn drop_history(&self, first_kept: &[u8]) -> Result<(), EngineError>;

    /// Deletes the files that are replaced or dropped, and that no view can read.
    fn remove_retired(&self) -> Result<(), EngineError>;
}

/// One run of the cleaner, after it has read the rows.
pub struct Pass {
    kept: Kept,
    /// Whether enough can be freed. If not, there are no groups.
    pub is_worthwhile: bool,
    /// Whether groups were left for the next pass.
    pub is_partial: bool,
    groups: Vec<Group>,
    /// The number of values in use.
    pub values: u64,
    pub usage: Usage,
}

/// The result of a pass.
pub struct Swept {
    pub usage: Usage,
    /// Whether it has ended early, because a copy did not fit.
    pub lacked_space: bool,
}

/// Files that become one.
struct Group {
    owner: Owner,
    tally: Tally,
    records: Vec<Address>,
}

impl Pass {
    /// Finds out what to free, and removes obsolete rows. `None`: it was cancelled.
    pub fn mark(
        engine: &impl Cleanable,
        effort: Effort,
        is_cancelled: &impl Fn() -> bool,
    ) -> Result<Option<Self>, EngineError> {
        // Only files that end by these addresses are cleaned. Read them first, so that the view has the rows of all
        // their values.
        let settled_ends = Owner::ALL.map(|owner| engine.store().of(owner).settled_end());
        let view = engine.view();
        let kept = references::kept(&view)?;
        let (history_bytes, dropped_bytes) = engine.history_bytes(&kept.first_key());
        let usage = Usage {
            value_bytes: 0,
            history_bytes: history_bytes - dropped_bytes,
            garbage_bytes: dropped_bytes,
            held_bytes: 0,
            kept_from: kept.revision(),
        };
        let mut pass =
            Self { kept, is_worthwhile: false, is_partial: false, groups: Vec::new(), values: 0, usage };
        let tallies = pass.tally(engine, &view, is_cancelled)?;
        // What was not read would count as unused.
        if is_cancelled() {
            return Ok(None);
        }
        let (FreeSpace { bytes: room_bytes, is_short }, file_bytes) =
            (engine.free_space()?, engine.store().of(Owner::Maps).file_bytes);
        let limits = Limits { file_bytes, room_bytes, is_thorough: is_short || effort == Effort::Thorough };
        for (owner, mut files) in Owner::ALL.into_iter().zip(tallies) {
            files.retain(|file| file.addresses.end <= settled_ends[owner as usize]);
            pass.usage.garbage_bytes += files.iter().map(Tally::garbage_bytes).sum::<u64>();
            // The last file may still grow. If it has much garbage, complete it, so that it can be replaced.
            let last = files.last().filter(|last| limits.is_sparse(last) && limits.is_worthwhile(last.bytes));
            let complete_end =
                engine.store().of(owner).complete_up_to(last.map_or(0, |last| last.addresses.end));
            // The last file may have grown since it was counted, and may be complete by now.
            let now = engine.store().of(owner).files();
            let is_unchanged = |file: &Tally| now.iter().any(|now| now.addresses() == file.addresses);
            files.pop_if(|last| last.addresses.end > complete_end || !is_unchanged(last));
            pass.groups.extend(limits.groups(&files).into_iter().map(|tally| Group {
                owner,
                tally,
                records: Vec::new(),
            }));
        }
        let freed_bytes: u64 = pass.groups.iter().map(|group| group.tally.garbage_bytes()).sum();
        // A group with little garbage joins small files, which is worthwhile even if it frees nothing.
        let only_joins = pass.groups.iter().any(|group| group.tally.garbage_bytes() <= group.tally.bytes / 8);
        pass.is_worthwhile = limits.is_worthwhile(freed_bytes + dropped_bytes) || only_joins;
        pass.limit_groups();
        pass.collect_records(&view, is_cancelled)?;
        Ok((!is_cancelled()).then_some(pass))
    }

    /// Counts what is in use in each file.
    fn tally(
        &mut self,
        engine: &impl Cleanable,
        view: &impl StoredView,
        is_cancelled: &impl Fn() -> bool,
    ) -> Result<[Vec<Tally>; 2], EngineError> {
        let mut tallies = Owner::ALL.map(|owner| -> Vec<_> {
            let files = view.values().of(owner).iter().map(|file| (file.addresses(), file.records_bytes()));
            files.map(|(addresses, bytes)| Tally { addresses, bytes, ..Tally::default() }).collect()
        });
        let mut obsolete = Vec::new();
        for reference in references(view, has_files(view))?.take_while(|_| !is_cancelled()) {
            match reference? {
                (_, Use::Value { owner, address, is_current }) => {
                    let files = view.values().of(owner);
                    let Ok(nth) = files.find(address) else {
                        files.damaged.note(address);
                        continue;
                    };
                    let file = &mut tallies[owner as usize][nth];
                    file.used_bytes += record_bytes(address);
                    file.used_records += 1;
                    self.values += 1;
                    let total =
                        if is_current { &mut self.usage.value_bytes } else { &mut self.usage.history_bytes };
                    *total += record_bytes(address);
                }
                (key, Use::Obsolete) => obsolete.push(key),
                (_, Use::Nothing) => {}
            }
            if obsolete.len() == OBSOLETE_ROWS_MAX {
                engine.remove_rows(std::mem::take(&mut obsolete))?;
            }
        }
        if !obsolete.is_empty() {
            engine.remove_rows(obsolete)?;
        }
        Ok(tallies)
    }

    fn limit_groups(&mut self) {
        let (planned, mut records) = (self.groups.len(), 0);
        self.groups.retain(|group| {
            let fits = records < RECORDS_MAX || group.tally.used_records == 0;
            records += group.tally.used_records;
            self.is_worthwhile && fits
        });
        self.is_partial = self.is_worthwhile && self.groups.len() < planned;
        // Deleting makes room for copying.
        self.groups
            .sort_by_key(|group| (group.tally.used_records > 0, group.owner, group.tally.addresses.start));
    }

    /// Reads the rows again, for the addresses of the records to copy.
    fn collect_records(
        &mut self,
        view: &impl StoredView,
        is_cancelled: &impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        let deleted = self.groups.partition_point(|group| group.tally.used_records == 0);
        let copied = &mut self.groups[deleted..];
        if copied.is_empty() {
            return Ok(());
        }
        for reference in references(view, has_files(view))?.take_while(|_| !is_cancelled()) {
            let (_, Use::Value { owner, address, .. }) = reference? else { continue };
            let nth = copied
                .partition_point(|group| (group.owner, group.tally.addresses.end) <= (owner, address.start));
            if let Some(group) = copied.get_mut(nth)
                && group.owner == owner
                && group.tally.addresses.contains(&address.start)
            {
                group.records.push(address);
            }
        }
        copied.iter_mut().for_each(|group| group.records.sort_unstable());
        Ok(())
    }

    /// Frees the space, one file at a time. That can take long, so it reports the garbage at each step.
    pub fn sweep(
        self,
        engine: &impl Cleanable,
        is_cancelled: &impl Fn() -> bool,
        report_garbage: impl Fn(u64),
    ) -> Result<Swept, EngineError> {
        let Self { kept, is_worthwhile, groups, mut usage, .. } = self;
        report_garbage(usage.garbage_bytes);
        let mut lacked_space = false;
        if !is_worthwhile {
            return Ok(Swept { usage, lacked_space });
        }
        // A crash must not bring back rows that refer to what is freed.
        engine.persist()?;
        let (_, dropped_bytes) = engine.history_bytes(&kept.first_key());
        engine.drop_history(&kept.first_key())?;
        usage.garbage_bytes = usage.garbage_bytes.saturating_sub(dropped_bytes);
        report_garbage(usage.garbage_bytes);
        for Group { owner, tally, records } in groups.into_iter().take_while(|_| !is_cancelled()) {
            let may_fit = tally.used_bytes <= engine.free_space()?.bytes;
            let values = engine.store().of(owner);
            // Files with a damaged value stay until it is repaired, or no longer used.
            if !records.is_empty() && values.files().damaged.has_any_in(&tally.addresses) {
                continue;
            }
            lacked_space = !may_fit
                || match values.replace(tally.addresses.clone(), &records) {
                    Err(error) if error.is_bad_value() => continue,
                    replaced => !replaced?,
                };
            if lacked_space {
                break;
            }
            engine.remove_retired()?;
            usage.garbage_bytes = usage.garbage_bytes.saturating_sub(tally.garbage_bytes());
            report_garbage(usage.garbage_bytes);
        }
        engine.remove_retired()?;
        Ok(Swept { usage, lacked_space })
    }
}

fn has_files(view: &impl StoredView) -> [bool; 2] {
    Owner::ALL.map(|owner| !view.values().of(owner).is_empty())
}
