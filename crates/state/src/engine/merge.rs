//! Iterates over a range of several sorted sources, from both ends. Each source hides the rows of the sources after it.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Row, RowChange};
use crate::error::EngineError;

/// A row in a source; `None` as value: the row was removed.
pub(super) type SourceRow = Result<RowChange, EngineError>;

/// A source: rows sorted by key, without duplicates.
pub(super) type Source = Box<dyn DoubleEndedIterator<Item = SourceRow> + Send>;

/// The existing rows, sorted by key.
pub(super) struct Merged {
    sources: Vec<PeekableSource>,
}

/// A source whose next row can be peeked at both ends.
struct PeekableSource {
    source: Source,
    front: Option<SourceRow>,
    back: Option<SourceRow>,
}

#[derive(Clone, Copy)]
enum End {
    Front,
    Back,
}

impl Merged {
    /// Earlier sources hide later ones.
    pub(super) fn new(sources: impl IntoIterator<Item = Source>) -> Self {
        let peekable = |source| PeekableSource { source, front: None, back: None };
        Self { sources: sources.into_iter().map(peekable).collect() }
    }

    fn next_at(&mut self, end: End) -> Option<Result<Row, EngineError>> {
        loop {
            let (key, value) = match self.take_next(end)? {
                Ok(row) => row,
                Err(error) => return Some(Err(error)),
            };
            if let Some(value) = value {
                return Some(Ok((key, value)));
            }
        }
    }

    /// Removes the next key from all sources, and returns the row of the first source that has it.
    fn take_next(&mut self, end: End) -> Option<SourceRow> {
        let mut best: Option<(usize, Bytes)> = None;
        let mut hidden = Vec::new();
        for (at, source) in self.sources.iter_mut().enumerate() {
            let key = match source.peek(end) {
                None => continue,
                Some(Err(_)) => return source.take(end),
                Some(Ok((key, _))) => key,
            };
            let order = best.as_ref().map(|(_, best)| match end {
                End::Front => key.cmp(best),
                End::Back => best.cmp(key),
            });
            match order {
                Some(Ordering::Greater) => {}
                Some(Ordering::Equal) => hidden.push(at),
                Some(Ordering::Less) | None => {
                    best = Some((at, key.clone()));
                    hidden.clear();
                }
            }
        }
        for at in hidden {
            self.sources[at].take(end);
        }
        self.sources[best?.0].take(end)
    }
}

impl PeekableSource {
    fn peek(&mut self, end: End) -> Option<&SourceRow> {
        let (near, far) = match end {
            End::Front => (&mut self.front, &mut self.back),
            End::Back => (&mut self.back, &mut self.front),
        };
        if near.is_none() {
            let next = match end {
                End::Front => self.source.next(),
                End::Back => self.source.next_back(),
            };
            // If the source is exhausted, its last row may have been peeked from the other end.
            *near = next.or_else(|| far.take());
        }
        near.as_ref()
    }

    fn take(&mut self, end: End) -> Option<SourceRow> {
        match end {
            End::Front => self.front.take(),
            End::Back => self.back.take(),
        }
    }
}

impl Iterator for Merged {
    type Item = Result<Row, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_at(End::Front)
    }
}

impl DoubleEndedIterator for Merged {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_at(End::Back)
    }
}
