//! Gets.

use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{Consistency, GetRequest};

use crate::call::{freshness_options, into_future, timeout_option, unexpected_read_answer};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::network::Target;

/// The consistency that a read asks for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Freshness {
    pub(crate) consistency: Consistency,
    pub(crate) min_revision: u64,
}

impl Freshness {
    pub(crate) fn target(self) -> Target {
        if self.consistency == Consistency::STALE { Target::Any } else { Target::Leader }
    }
}

impl Client {
    /// Reads `key`. Returns `None` if it is absent. The read is linearizable, unless [`Get::stale`] is set.
    pub fn get(&self, key: impl Into<Bytes>) -> Get<'_> {
        Get { client: self, key: key.into(), freshness: Freshness::default(), timeout: None }
    }

    /// Reads several keys at one revision. The read is linearizable, unless [`GetMany::stale`] is set.
    pub fn get_many<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> GetMany<'_> {
        let keys = keys.into_iter().map(Into::into).collect();
        GetMany { client: self, keys, freshness: Freshness::default(), timeout: None }
    }
}

/// A get of several keys. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct GetMany<'a> {
    client: &'a Client,
    keys: Vec<Bytes>,
    freshness: Freshness,
    timeout: Option<Duration>,
}

/// The result of [`Client::get_many`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Values {
    /// The revision at which all keys were read: the log index of the latest write that the read includes.
    pub revision: u64,
    /// The entry of each key, in order; `None` if the key is absent.
    pub entries: Vec<Option<Entry>>,
}

impl GetMany<'_> {
    timeout_option!();
    freshness_options!();

    async fn run(self) -> Result<Values, Error> {
        let keys_requested = self.keys.len();
        let request = Request::Get(GetRequest {
            keys: self.keys,
            consistency: self.freshness.consistency.into(),
            min_revision: self.freshness.min_revision,
            map: self.client.map_name().to_string(),
            ..GetRequest::default()
        });
        match self.client.read(&request, self.freshness.target(), self.timeout).await? {
            Response::Get(got) if got.results.len() == keys_requested => Ok(Values {
                revision: got.revision,
                entries: got.results.into_iter().map(Entry::of_result).collect(),
            }),
            _ => Err(unexpected_read_answer()),
        }
    }
}

into_future!(GetMany::run -> Values);

/// A get of one key. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct Get<'a> {
    client: &'a Client,
    key: Bytes,
    freshness: Freshness,
    timeout: Option<Duration>,
}

impl Get<'_> {
    timeout_option!();
    freshness_options!();

    async fn run(self) -> Result<Option<Entry>, Error> {
        let Self { client, key, freshness, timeout } = self;
        let values = GetMany { client, keys: vec![key], freshness, timeout }.run().await?;
        Ok(values.entries.into_iter().next().flatten())
    }
}

into_future!(Get::run -> Option<Entry>);
