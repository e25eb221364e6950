//! Lists objects in pages, all at the revision of the first page.

use std::num::NonZeroUsize;
use std::time::Instant;

use bytes::Bytes;
use clap::Args;
use raftmap_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use raftmap_etcd_proto::mvccpb::KeyValue;
use serde_json::json;

use super::grpc::Servers;
use super::objects::{PODS, end_of, namespace};
use super::report::{Report, percentiles};
use super::setup::Setup;
use super::usage::Usage;
use crate::bench::latencies::Calls;
use crate::exit::Failure;

#[derive(Args)]
pub(super) struct List {
    /// Number of pods in a page
    #[arg(long, requires = "kubernetes", value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(i64).range(1..))]
    limit: i64,

    /// Number of lists, one after the other
    #[arg(long, requires = "kubernetes", value_name = "COUNT", default_value = "3")]
    lists: NonZeroUsize,

    /// List another namespace each time, instead of all pods
    #[arg(long, requires = "kubernetes")]
    by_namespace: bool,
}

impl List {
    pub(super) async fn measure(&self, setup: &Setup) -> Result<Report, Failure> {
        let servers = Servers::connect(&setup.endpoints).await?;
        let (mut lists, mut pods) = (Calls::default(), 0);
        let (usage, began) = (Usage::start(&setup.pids), Instant::now());
        for number in 0..self.lists.get() {
            let prefix = if self.by_namespace { namespace(number) } else { PODS.to_owned() };
            let sent = Instant::now();
            let request = RangeRequest { limit: self.limit, ..RangeRequest::default() };
            list(&servers, &prefix, request, |_| pods += 1).await?;
            lists.record(sent.elapsed());
        }
        let pods = pods / self.lists;
        let mut report = Report::default();
        report.add(
            format!("list of {pods} pods in pages of {}: {}", self.limit, percentiles(&lists)),
            json!({ "pods": pods, "lists": lists.json(began.elapsed()) }),
        );
        usage.finish(lists.count(), "list", &mut report);
        Ok(report)
    }
}

/// Visits all keys with a prefix, with the limit and the options of `request`. Returns the revision of the list.
///
/// Fails unless the keys ascend, and the count of each page is the number of keys from there to the end.
pub(super) async fn list(
    servers: &Servers,
    prefix: &str,
    request: RangeRequest,
    mut visit: impl FnMut(&KeyValue),
) -> Result<i64, Failure> {
    let mut request =
        RangeRequest { key: Bytes::from(prefix.to_owned()), range_end: end_of(prefix), ..request };
    let mut remaining = None;
    loop {
        let page: RangeResponse = servers.call(&request).await?;
        let left = remaining.unwrap_or(page.count) - i64::try_from(page.kvs.len()).unwrap_or(i64::MAX);
        let ascends = page.kvs.first().is_none_or(|first| first.key >= request.key)
            && page.kvs.is_sorted_by(|a, b| a.key < b.key);
        if !ascends || remaining.is_some_and(|count| count != page.count) || page.more != (left != 0) {
            let key = request.key.escape_ascii();
            return Err(Failure::Failed(format!("the page from {key} has a wrong count or order")));
        }
        page.kvs.iter().for_each(&mut visit);
        if request.revision == 0 {
            request.revision = page.header.revision;
        }
        match page.kvs.last() {
            Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
            None if page.more => return Err(Failure::Failed(format!("a page of {prefix} is empty"))),
            _ => return Ok(request.revision),
        }
        remaining = Some(left);
    }
}
