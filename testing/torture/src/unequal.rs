//! Checks a cluster in which one server has the only fault: the others serve, and its memory does not grow with its lag.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_client::{Client, Error};
use raftmap_local_cluster::{CLIENT, LocalClusterError};
use raftmap_raft::NodeId;
use tokio::time::sleep;

use crate::error::{Failure, machine_error};
use crate::nemesis::{Class, Fault};
use crate::processes::memory_kib;
use crate::rig::Rig;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEY: &str = "healthy-majority";
/// The backlog of a server that applies slowly or lacks space, and how much of it may show in its memory.
const BACKLOG_MIB: u64 = 256;
const GROWTH_MIB_MAX: u64 = BACKLOG_MIB / 2;

pub(crate) async fn check(rig: &mut Rig, fault: &Fault, faulty: NodeId) -> Result<(), Failure> {
    let others: Vec<NodeId> = rig.cluster.ids().into_iter().filter(|id| *id != faulty).collect();
    // One of two servers is no majority.
    let [first, second, ..] = others[..] else { return Ok(()) };
    // A link has two ends. The receiver may not hear the leader: then its clients must find the majority.
    let receiver = rig.receiver(fault, faulty);
    if let Some(receiver) = receiver {
        let address = rig.cluster.addresses(receiver)?.client_address;
        let connecting = Client::connect([address], rig.cluster.tls(CLIENT)?);
        writes_and_reads(&connecting.await.map_err(LocalClusterError::from)?).await?;
    }
    let client = rig.cluster.client_of(if receiver == Some(first) { second } else { first }).await?;
    writes_and_reads(&client).await?;
    if !matches!(fault.class, Class::SlowApplying | Class::SmallDisk) {
        return Ok(());
    }
    let mut memory_mib = || -> Result<u64, Failure> {
        Ok(memory_kib(rig.cluster.pid(faulty)?).map_err(machine_error("measure a server's memory"))? >> 10)
    };
    let (before, value) = (memory_mib()?, Bytes::from(vec![b'x'; 1 << 20]));
    for written in 1..=BACKLOG_MIB {
        serves(|| client.put(KEY, value.clone())).await?;
        let growth = memory_mib()?.saturating_sub(before);
        if growth > GROWTH_MIB_MAX {
            return Err(Failure::Unequal(format!(
                "server {faulty} takes {growth} MiB more memory, after {written} MiB were written"
            )));
        }
    }
    serves(|| client.put(KEY, "")).await
}

async fn writes_and_reads(client: &Client) -> Result<(), Failure> {
    serves(|| client.put(KEY, "")).await?;
    serves(|| client.get(KEY)).await
}

async fn serves<T, C: IntoFuture<Output = Result<T, Error>>>(call: impl Fn() -> C) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match call().await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() >= deadline => {
                return Err(Failure::Unequal(format!("a healthy majority does not serve: {error}")));
            }
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}
