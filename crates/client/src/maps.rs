//! Calls on whole maps: listing, clearing and importing them.

use raftmap_proto::v1;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;

use crate::call::unexpected_write_answer;
use crate::client::Client;
use crate::error::Error;

/// The result of [`Client::clear`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cleared {
    /// The revision of the write that removed the keys.
    pub revision: u64,
    /// Whether the map had any keys.
    pub had_keys: bool,
}

impl Client {
    /// Returns the names of the maps that have keys. Maps in which this client may not read are left out. The default
    /// map has the empty name.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no server responded in time.
    pub async fn maps(&self) -> Result<Vec<String>, Error> {
        Ok(self.call(v1::MapsRequest::default()).await?.maps)
    }

    /// Removes all keys of this client's map at once, however many there are. To drop a named map, call this on the
    /// client that [`Client::map`] returns.
    ///
    /// # Errors
    /// Like any write: [`Error::NotApplied`] or [`Error::OutcomeUnknown`].
    pub async fn clear(&self) -> Result<Cleared, Error> {
        let map = self.map_name().to_string();
        let mut request = Request::DropMap(v1::DropMapRequest { map, ..v1::DropMapRequest::default() });
        let Response::DropMap(dropped) = self.write(&mut request, None).await? else {
            return Err(unexpected_write_answer());
        };
        Ok(Cleared { revision: dropped.revision, had_keys: dropped.dropped })
    }

    /// Adds keys of an etcd cluster to the map `etcd`, with their revisions and leases, as `raftmap import --from-etcd`
    /// does. It is safe to repeat.
    ///
    /// # Errors
    /// Like any write: [`Error::NotApplied`] or [`Error::OutcomeUnknown`].
    pub async fn import_etcd(&self, part: v1::ImportEtcdRequest) -> Result<(), Error> {
        let bytes = part.entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
        self.call_with_size(part, bytes).await.map(drop)
    }
}
