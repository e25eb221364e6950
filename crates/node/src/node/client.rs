//! The client for a program that embeds a node.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use raftmap_client::Client;

use super::{Node, Shared};
use crate::front::OwnApi;
use crate::front::own_api::local::{EmbeddedNode, LocalPort};

impl Node {
    /// The node's API, for a port.
    #[doc(hidden)]
    pub fn own_api(&self) -> OwnApi {
        OwnApi::of(Arc::new(self.clone()))
    }

    /// Returns a client of the cluster that calls this node directly, without a socket, TLS or certificates. It has the
    /// same API as a client on another machine, and all rights. The node forwards requests to the leader where
    /// necessary.
    ///
    /// All clients of a node are clones of the same client. They do not keep the node running: after it has shut down,
    /// failed or been dropped, their calls fail immediately with that reason.
    ///
    /// ```no_run
    /// # async fn example(node: raftmap::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// use raftmap_client::{Expected, Swap};
    ///
    /// let client = node.client();
    /// let written = client.put("greeting", "hello").await?;
    /// let swap = client.compare_and_swap("greeting", Expected::Revision(written.revision), "hi").await?;
    /// assert!(matches!(swap, Swap::Done { .. }));
    /// # Ok(()) }
    /// ```
    pub fn client(&self) -> Client {
        let connect = || Client::local(Arc::new(LocalPort(Arc::downgrade(&self.shared))));
        self.shared.client.get_or_init(connect).clone()
    }
}

/// Weak, because the node owns the client.
impl EmbeddedNode for Weak<Shared> {
    type Node = Node;

    fn running(&self) -> Option<Node> {
        self.upgrade().filter(|shared| !shared.inbox.is_closed() && !shared.life.was_dropped()).map(Node::of)
    }

    fn stopped(&self) -> Option<String> {
        let Some(node) = self.upgrade().filter(|shared| !shared.life.was_dropped()) else {
            return Some("this node was dropped".to_owned());
        };
        if let Some(stop) = node.failstop.stop_reason() {
            return Some(format!("this node has failed: {}", stop.error));
        }
        let shut_down = node.shut_down.load(Ordering::Relaxed) || node.inbox.is_closed();
        shut_down.then(|| "this node was shut down".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use raftmap_client::Operation;

    use crate::node::watches::tests::start;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_key_is_exchanged_renamed_and_popped() {
        let (_folder, _node, client) = start().await;
        assert_eq!(client.exchange("a", "1").await.unwrap(), None);
        assert_eq!(client.exchange("a", "2").await.unwrap().unwrap().value, "1");
        client.transact().then(Operation::rename("a", "b")).await.unwrap();
        assert_eq!(client.pop("a").await.unwrap(), None);
        assert_eq!(client.pop("b").await.unwrap().unwrap().value, "2");
        assert_eq!(client.get("b").await.unwrap(), None);
    }
}
