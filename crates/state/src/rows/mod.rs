//! Reads and changes the rows of an engine, for both the state machine and its readers.
//!
//! | files | task |
//! |---|---|
//! | `lookup`, `scan` | read one key, or a range, from a snapshot |
//! | `whole_hash` | lets such reads return a Redis hash as one value |
//! | `overlay`, `digest` | collect the changes of a batch, and hash them |
//! | `expiry`, `kept`, `records` | one kind of row each: deadlines, results for retries, facts about the cluster |

pub(crate) mod digest;
pub(crate) mod expiry;
pub(crate) mod kept;
pub(crate) mod lookup;
pub(crate) mod overlay;
pub(crate) mod records;
pub(crate) mod scan;
pub(crate) mod tracker;
pub(crate) mod whole_hash;
