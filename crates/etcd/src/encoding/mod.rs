//! Messages as protobuf or JSON, apart from the calls that carry them.
//!
//! `format` encodes and decodes whole messages. `fields` refuses unknown fields, and `rows` encodes the keys of a
//! response.

mod fields;
pub(crate) mod format;
pub(crate) mod rows;
