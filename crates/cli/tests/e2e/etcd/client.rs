//! Connects the client of the etcd port's own tests to the servers of a [`World`].

#[expect(dead_code, reason = "only the port's own tests use all calls")]
#[path = "../../../../etcd/tests/port/client.rs"]
mod calls;

use std::fs;

use raftmap_raft::NodeId;

pub(super) use self::calls::*;
use super::ARGUMENTS;
use crate::support::World;

/// A cluster of one server with these further arguments, and its client.
pub(super) async fn one_server(arguments: &[&str]) -> (World, Etcd) {
    let arguments = ARGUMENTS.iter().chain(arguments).map(Into::into);
    let mut world = World::create_with(1, |plan| plan.serve_arguments.extend(arguments)).await;
    world.form().await;
    let etcd = Etcd::connect(&world, NodeId(1)).await;
    (world, etcd)
}

pub(super) fn address_of(world: &World, id: NodeId) -> String {
    let ready = fs::read_to_string(world.path(&format!("server-{id}/ready"))).unwrap();
    serde_json::from_str::<serde_json::Value>(&ready).unwrap()["etcd"].as_str().unwrap().to_owned()
}

impl Etcd {
    pub(super) async fn connect(world: &World, id: NodeId) -> Self {
        Self::connect_to(address_of(world, id)).await
    }
}
