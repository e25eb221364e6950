//! The keys and values of an API server, and the transaction with which it writes them.

use std::num::NonZeroUsize;

use bytes::Bytes;
use clap::Args;
use raftmap_etcd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftmap_etcd_proto::etcdserverpb::request_op::Request;
use raftmap_etcd_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

use super::grpc::{CallError, Servers};

pub(super) const PODS: &str = "/registry/pods/";
pub(super) const LEASES: &str = "/registry/leases/kube-node-lease/";
const LEASE_BYTES: usize = 400;

// Objects are numbered from 0: first the pods, then the node leases.
#[derive(Args, Clone, Copy)]
pub(super) struct Objects {
    /// Number of pods
    #[arg(long, requires = "kubernetes", value_name = "COUNT", default_value = "100000")]
    pub(super) pods: NonZeroUsize,

    /// Number of nodes, each with a lease object of 400 bytes
    #[arg(long, requires = "kubernetes", value_name = "COUNT", default_value = "10000")]
    pub(super) nodes: NonZeroUsize,

    /// Number of namespaces, over which the pods are spread evenly
    #[arg(long, requires = "kubernetes", value_name = "COUNT", default_value = "10000")]
    pub(super) namespaces: NonZeroUsize,

    /// Size of a pod, in bytes; half of them are random
    #[arg(long, requires = "kubernetes", value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(..=1 << 20))]
    pod_bytes: u32,
}

impl Objects {
    pub(super) fn count(&self) -> usize {
        self.pods.get() + self.nodes.get()
    }

    pub(super) fn is_lease(&self, object: usize) -> bool {
        object >= self.pods.get()
    }

    pub(super) fn key(&self, object: usize) -> Bytes {
        if self.is_lease(object) {
            format!("{LEASES}node-{}", object - self.pods.get()).into()
        } else {
            format!("{PODS}namespace-{}/pod-{object}", object % self.namespaces).into()
        }
    }

    /// The object that has this key.
    pub(super) fn with_key(&self, key: &[u8]) -> Option<usize> {
        let number: usize = str::from_utf8(key).ok()?.rsplit_once('-')?.1.parse().ok()?;
        let object =
            if key.starts_with(LEASES.as_bytes()) { number.checked_add(self.pods.get())? } else { number };
        (object < self.count() && self.key(object) == key).then_some(object)
    }

    /// A new value for an object.
    pub(super) fn value(&self, object: usize) -> Bytes {
        half_random(if self.is_lease(object) { LEASE_BYTES } else { self.pod_bytes as usize })
    }
}

/// The prefix of the pods in a namespace.
pub(super) fn namespace(number: usize) -> String {
    format!("{PODS}namespace-{number}/")
}

/// The end of the range of a prefix that ends with `/`, which is followed by `0` in ASCII.
pub(super) fn end_of(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// A value that compresses to half of its size at best.
pub(super) fn half_random(bytes: usize) -> Bytes {
    let mut value = vec![b'x'; bytes];
    fastrand::Rng::new().fill(&mut value[..bytes / 2]);
    value.into()
}

/// Writes a key if it was last changed at `known`, or creates it if that is 0. Returns the new revision; `None` after a conflict.
pub(super) async fn write(
    servers: &Servers,
    key: Bytes,
    value: Bytes,
    known: i64,
) -> Result<Option<i64>, CallError> {
    let only = |request| vec![RequestOp { request: Some(request) }];
    let compare = Compare {
        key: key.clone(),
        target: CompareTarget::MOD.into(),
        target_union: Some(TargetUnion::ModRevision(known)),
        ..Compare::default()
    };
    let get = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
    let request = TxnRequest {
        compare: vec![compare],
        success: only(Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })),
        failure: if known == 0 { Vec::new() } else { only(get) },
    };
    let response: TxnResponse = servers.call(&request).await?;
    Ok(response.succeeded.then_some(response.header.revision))
}
