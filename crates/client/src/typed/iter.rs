//! The stream that iterations and watches of a typed map return.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};

use super::MapError;

/// The entries, keys or events of a [`Map`](super::Map). Read them with [`Self::try_next`], or as a [`Stream`].
///
/// After [`MapError::WrongType`], it continues with the next key. After any other error, it ends.
#[must_use = "it does nothing until it is read"]
pub struct Iter<T>(pub(super) BoxStream<'static, Result<T, MapError>>);

impl<T> Iter<T> {
    /// Returns the next item, or `None` at the end.
    pub async fn try_next(&mut self) -> Result<Option<T>, MapError> {
        self.0.try_next().await
    }
}

impl<T> Stream for Iter<T> {
    type Item = Result<T, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Iter<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Iter").finish_non_exhaustive()
    }
}
