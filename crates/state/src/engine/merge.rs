//! Iterates over a range of several sorted sources, from both ends. Each source hides the rows of the sources after it.

use std::iter::Fuse;

use super::{Row, RowChange};
use crate::error::EngineError;

/// A row in a source; `None` as value: the row was removed.
pub type SourceRow = Result<RowChange, EngineError>;

/// A source: rows sorted by key, without duplicates.
pub type Source = Box<dyn DoubleEndedIterator<Item = SourceRow> + Send>;

/// The first row of each key in any source, sorted by key.
pub struct Merged {
    sources: Vec<PeekableSource>,
}

/// A source whose next row can be peeked at both ends.
struct PeekableSource {
    source: Fuse<Source>,
    front: Option<SourceRow>,
    back: Option<SourceRow>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    Front,
    Back,
}

impl End {
    pub fn next<I: DoubleEndedIterator>(self, rows: &mut I) -> Option<I::Item> {
        if self == Self::Front { rows.next() } else { rows.next_back() }
    }
}

/// The row, unless it marks a removal.
pub fn existing(row: SourceRow) -> Option<Result<Row, EngineError>> {
    row.map(|(key, value)| Some((key, value?))).transpose()
}

impl Merged {
    /// Earlier sources hide later ones.
    pub fn new(sources: impl IntoIterator<Item = Source>) -> Self {
        let peekable = |source: Source| PeekableSource { source: source.fuse(), front: None, back: None };
        Self { sources: sources.into_iter().map(peekable).collect() }
    }

    /// Removes the next key from all sources, and returns the row of the first source that has it.
    fn take_next(&mut self, end: End) -> Option<SourceRow> {
        let mut best: Option<(usize, &[u8])> = None;
        for (at, source) in self.sources.iter_mut().enumerate() {
            match source.peek(end) {
                None => {}
                Some(Err(_)) => {
                    best = Some((at, &[]));
                    break;
                }
                Some(Ok((key, _))) => {
                    let is_before = |best| if end == End::Front { &key[..] < best } else { &key[..] > best };
                    if best.is_none_or(|(_, best)| is_before(best)) {
                        best = Some((at, key));
                    }
                }
            }
        }
        let (at, _) = best?;
        let row = self.sources[at].slot(end).take()?;
        if let Ok((key, _)) = &row {
            for source in &mut self.sources[at + 1..] {
                source.slot(end).take_if(|hidden| hidden.as_ref().is_ok_and(|(hidden, _)| hidden == key));
            }
        }
        Some(row)
    }
}

impl PeekableSource {
    fn peek(&mut self, end: End) -> Option<&SourceRow> {
        let (near, far) = match end {
            End::Front => (&mut self.front, &mut self.back),
            End::Back => (&mut self.back, &mut self.front),
        };
        if near.is_none() {
            // If the source is exhausted, its last row may have been peeked from the other end.
            *near = end.next(&mut self.source).or_else(|| far.take());
        }
        near.as_ref()
    }

    fn slot(&mut self, end: End) -> &mut Option<SourceRow> {
        if end == End::Front { &mut self.front } else { &mut self.back }
    }
}

impl Iterator for Merged {
    type Item = SourceRow;

    fn next(&mut self) -> Option<SourceRow> {
        self.take_next(End::Front)
    }
}

impl DoubleEndedIterator for Merged {
    fn next_back(&mut self) -> Option<SourceRow> {
        self.take_next(End::Back)
    }
}
