//! `raftmap bench --kubernetes` on the etcd port.

use std::process::Output;

use serde_json::Value;
use tokio::process::Command;

use super::ARGUMENTS;
use super::client::{Etcd, address_of};
use crate::support::{World, soon};

const OBJECTS: &str = "--pods 120 --nodes 30 --namespaces 12";

async fn bench(world: &World, step: &str) -> Output {
    let endpoints: Vec<_> = world.ids().into_iter().map(|id| address_of(world, id)).collect();
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftmap"));
    command
        .args(["bench", "--json", "--endpoints", &endpoints.join(","), "--kubernetes"])
        .args(step.split(' '));
    soon(step, command.kill_on_drop(true).output()).await.unwrap()
}

async fn report(world: &World, step: &str) -> Value {
    let output = bench(world, step).await;
    assert!(output.status.success(), "{step}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a benchmark"]
async fn the_kubernetes_load_counts_its_writes_and_detects_those_of_others() {
    let world = World::start_with(&ARGUMENTS).await;
    assert_eq!(report(&world, &format!("create {OBJECTS}")).await["creates"]["count"], 150);
    assert_eq!(report(&world, "list --limit 50").await["pods"], 120);
    assert_eq!(report(&world, "list --by-namespace").await["pods"], 10);
    assert_eq!(report(&world, "pause --seconds 1").await["failed"], 0);

    let update = format!("update {OBJECTS} --renewals 60 --updates 30 --seconds 1");
    let updated = report(&world, &update).await;
    assert_eq!(["renewals", "updates", "events"].map(|name| &updated[name]["count"]), [60, 30, 90]);

    let etcd = Etcd::connect(&world, world.ids()[0]).await;
    let interfere = async {
        loop {
            etcd.put("/registry/leases/kube-node-lease/node-7", "other").await;
        }
    };
    let disturbed = tokio::select! {
        output = bench(&world, &update) => output,
        output = interfere => output,
    };
    assert_eq!(disturbed.status.code(), Some(1), "{disturbed:?}");
    assert!(
        String::from_utf8_lossy(&disturbed.stderr)
            .contains("a conflict at /registry/leases/kube-node-lease/node-7")
    );
}
