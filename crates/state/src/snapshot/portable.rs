//! The rows of a state as all servers agree on them: with values in place of addresses, and without obsolete history.

use std::sync::Arc;

use bytes::Bytes;

use crate::engine::{ReadAhead, Row, Snapshot};
use crate::error::engine::{EngineError, key_in};
use crate::format::layout::Kept;
use crate::format::versioned::Holder;
use crate::format::{DecodeError, table};
use crate::model::versioned::version::Value;

pub(crate) type PortableRows = Box<dyn Iterator<Item = Result<Row, EngineError>> + Send>;

/// A row, decoded if it may have an address.
type Decoded = (Row, Option<Holder>);

/// All rows from the key `start` on.
pub(crate) fn portable_rows(view: &Arc<impl Snapshot>, start: &[u8]) -> PortableRows {
    let undecodable = |error: DecodeError| EngineError::new("read the versioned map", error);
    let kept = match view.get(&table::COUNTERS_KEY).and_then(|row| Kept::of(row).map_err(undecodable)) {
        Ok(kept) => kept,
        Err(error) => return Box::new(std::iter::once(Err(error))),
    };
    let history = view.range(start.max(&kept.first_key()), &table::ALL_SPAN.1);
    let rows = view.range(start, &table::HISTORY_SPAN.0).chain(history);
    let needed = rows.filter(move |row| !row.as_ref().is_ok_and(|(key, _)| kept.is_obsolete(key)));
    let decoded = needed.map(move |row| -> Result<Decoded, EngineError> {
        let (key, row) = row?;
        let holder = Holder::decode(&key, row.clone()).map_err(undecodable)?;
        Ok(((key, row), holder))
    });
    let address = |(_, holder): &Decoded| holder.as_ref()?.value()?.address();
    let set_value = |(_, holder): &mut Decoded, value: Bytes| {
        holder.iter_mut().filter_map(Holder::value_mut).for_each(|held| *held = Value::Inline(value.clone()));
    };
    let view = Arc::clone(view);
    let encode = |((key, row), holder): Decoded| {
        let portable = |mut holder: Holder| {
            holder.omit_copy();
            holder.encode()
        };
        (key, holder.map_or(row, portable))
    };
    let with_values = ReadAhead::new(
        decoded,
        address,
        move |addresses| view.read_values(addresses),
        set_value,
        |((key, _), _)| key_in(key),
    );
    Box::new(with_values.map(move |decoded| decoded.map(encode)))
}
