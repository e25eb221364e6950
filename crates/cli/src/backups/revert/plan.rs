//! Chooses the keys to write, and lists them in a temporary file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use bytes::Bytes;
use raftmap_state::{KeyRange, MapName};

use super::compare::{Comparison, Difference, Finding};
use crate::backups::temporary::unusable_copy;
use crate::exit::Failure;
use crate::io::progress;

/// How many keys are shown.
pub(super) const SAMPLES_MAX: usize = 20;

/// The differences that can lead to a write.
const WRITTEN: [Difference; 4] =
    [Difference::Missing, Difference::Changed, Difference::Shortened, Difference::Newer];

/// What the user has asked for.
pub(super) struct Selection {
    pub(super) maps: Vec<MapName>,
    pub(super) ranges: Vec<KeyRange>,
    /// Whether each range is a key that the user has named.
    pub(super) is_named: bool,
    pub(super) only_missing: bool,
    pub(super) removes_newer: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) missing: u64,
    pub(super) changed: u64,
    pub(super) newer: u64,
    pub(super) expired: u64,
    pub(super) released: u64,
    pub(super) same: u64,
}

impl Counts {
    pub(super) fn in_backup(self) -> u64 {
        self.missing + self.changed + self.expired + self.released + self.same
    }

    pub(super) fn of(&mut self, difference: Difference) -> &mut u64 {
        match difference {
            Difference::Missing => &mut self.missing,
            Difference::Changed | Difference::Shortened => &mut self.changed,
            Difference::Newer => &mut self.newer,
            Difference::Expired => &mut self.expired,
            Difference::Released => &mut self.released,
            Difference::Same => &mut self.same,
        }
    }
}

/// A key to write.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) map: MapName,
    pub(super) key: Bytes,
    pub(super) difference: Difference,
    /// What the comparison saw in the cluster. The revision of an absent key is 0.
    pub(super) revision: u64,
    pub(super) expires_at_ms: Option<u64>,
    /// The size of the largest request for it, with the replaced value that the response has.
    pub(super) bytes: usize,
    pub(super) writes_elements: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) counts: Counts,
    /// The number of keys to write, and the first ones.
    pub(super) writes: u64,
    pub(super) samples: Vec<Step>,
    /// How many keys with another value are set back although they expire. They may be locks with new holders.
    pub(super) expiring: u64,
    /// How many hashes with expiring fields are set back.
    pub(super) with_expiring_fields: u64,
    /// The named keys that the backup lacks, except those to delete.
    pub(super) unknown: Vec<Bytes>,
}

/// All steps of a plan.
pub(super) struct Steps(BufReader<File>);

impl Plan {
    pub(super) async fn of(
        comparison: &Comparison<'_>,
        selection: &Selection,
    ) -> Result<(Self, Steps), Failure> {
        let mut file = BufWriter::new(tempfile::tempfile().map_err(unusable_copy)?);
        let (mut plan, bar) = (Self::default(), progress::of_keys(comparison.backup.summary.keys));
        for map in &selection.maps {
            for range in &selection.ranges {
                let before = (plan.counts.in_backup(), plan.writes);
                let add = |finding: Finding| {
                    bar.inc(u64::from(finding.difference != Difference::Newer));
                    let step = plan.add(selection, map, finding);
                    step.map_or(Ok(()), |step| step.write(&mut file).map_err(unusable_copy))
                };
                comparison.run(map, range, add).await?;
                if selection.is_named && (plan.counts.in_backup(), plan.writes) == before {
                    plan.unknown.push(range.start.clone());
                }
            }
        }
        bar.finish_and_clear();
        let mut file = file.into_inner().map_err(unusable_copy)?;
        file.rewind().map_err(unusable_copy)?;
        Ok((plan, Steps(BufReader::new(file))))
    }

    fn add(&mut self, selection: &Selection, map: &MapName, finding: Finding) -> Option<Step> {
        let Finding { key, mut difference, saved, current, lease, has_expiring_fields } = finding;
        if difference == Difference::Released && selection.is_named {
            difference = Difference::Missing;
        }
        *self.counts.of(difference) += 1;
        let (value_bytes, part_bytes) = match difference {
            Difference::Missing => (saved.value_bytes, saved.part_bytes),
            Difference::Changed if !selection.only_missing => {
                self.expiring += u64::from(saved.expires_at_ms.is_some() || lease != 0);
                self.with_expiring_fields += u64::from(has_expiring_fields);
                (saved.value_bytes, saved.part_bytes)
            }
            Difference::Shortened if !selection.only_missing => (0, 0),
            Difference::Newer if selection.removes_newer => (0, 0),
            _ => return None,
        };
        let step = Step {
            map: map.clone(),
            // The condition repeats the key.
            bytes: 2 * key.len() + value_bytes + part_bytes + current.value_bytes,
            key,
            difference,
            revision: current.revision,
            expires_at_ms: current.expires_at_ms,
            writes_elements: part_bytes > 0,
        };
        self.writes += 1;
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(step.clone());
        }
        Some(step)
    }
}

impl Step {
    fn write(&self, file: &mut impl Write) -> io::Result<()> {
        let kind = WRITTEN.iter().take_while(|it| **it != self.difference).count();
        let map = self.map.as_str().as_bytes();
        let sizes = [kind, self.writes_elements.into(), self.bytes, map.len(), self.key.len()]
            .map(usize::to_le_bytes);
        let seen = [self.revision, self.expires_at_ms.unwrap_or(0)].map(u64::to_le_bytes);
        [sizes.as_flattened(), seen.as_flattened(), map, &self.key]
            .iter()
            .try_for_each(|part| file.write_all(part))
    }

    fn read(file: &mut impl Read) -> io::Result<Self> {
        let (mut sizes, mut seen) = ([[0; size_of::<usize>()]; 5], [[0; size_of::<u64>()]; 2]);
        file.read_exact(sizes.as_flattened_mut())?;
        file.read_exact(seen.as_flattened_mut())?;
        let [kind, writes_elements, bytes, map_bytes, key_bytes] = sizes.map(usize::from_le_bytes);
        let [revision, expires_at_ms] = seen.map(u64::from_le_bytes);
        let (mut map, mut key) = (vec![0; map_bytes], vec![0; key_bytes]);
        file.read_exact(&mut map)?;
        file.read_exact(&mut key)?;
        Ok(Self {
            map: MapName::new(&String::from_utf8_lossy(&map)).map_err(io::Error::other)?,
            key: key.into(),
            difference: WRITTEN[kind],
            revision,
            expires_at_ms: Some(expires_at_ms).filter(|time_ms| *time_ms > 0),
            bytes,
            writes_elements: writes_elements > 0,
        })
    }
}

impl Iterator for Steps {
    type Item = Result<Step, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        let is_done = self.0.fill_buf().is_ok_and(<[u8]>::is_empty);
        (!is_done).then(|| Step::read(&mut self.0).map_err(unusable_copy))
    }
}
