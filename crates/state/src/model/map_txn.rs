//! Transactions over several maps.

use super::map_name::MapName;
use super::request::{Condition, Operation};

/// How many maps one transaction can name.
pub const TXN_MAPS_MAX: usize = 100;

/// The part of a transaction that is for one map. The operations of all parts run if the conditions of all parts hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapTxn {
    /// No other part has the same one.
    pub map: MapName,
    /// The conditions on its keys.
    pub conditions: Vec<Condition>,
    /// Only gets and additions have results.
    pub then: Vec<Operation>,
}
