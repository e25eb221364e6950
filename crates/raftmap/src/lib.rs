//! A replicated map that a program embeds: each copy of the program is a server of the cluster.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = raftmap::Node::open("data", 1, "1=host1,2=host2,3=host3").certs("certs").await?;
//! let stock: raftmap::Map<String, u32> = node.client().typed("stock");
//! stock.insert("apples", &3).await?;
//! # Ok(()) }
//! ```
//!
//! This file lists the whole stable API. Most programs need only the items at its top level. To connect to a cluster
//! without being a server, use the crate `raftmap-client` alone.

/// The client API, which [`Node::client`] offers too.
pub use raftmap_client as client;
pub use raftmap_client::{Map, MapError};
pub use raftmap_node::{Node, NodeConfig, NodeOptions, OpenFailure, Opening, ReadAndWrite, VERSION};

/// Nodes for a test, within its own process.
pub mod testing {
    pub use raftmap_node::testing::TestCluster;
}

/// A node without a client port: [`init`](node::init) creates its data directory, and [`Node::start`] starts it.
pub mod node {
    pub use raftmap_log::{Identity, LogOptions, ServerAddresses, ServerAddresses as FoundingMember};
    pub use raftmap_node::node::{
        ClusterClock, CompactionConfig, EtcdListen, InitFailure, Node, NodeConfig, NodeError, NodeOptions,
        NodeStop, SettingsError, StartFailure, StopCause, init,
    };
    pub use raftmap_raft::NodeId;
}

/// The client port of such a node.
pub mod front {
    pub use raftmap_node::front::{Admission, ClientPort, ClientPortConfig, PipelineLimits, Security};
}

/// The certificates of a node and its client port.
pub mod tls {
    /// Their files.
    pub mod config {
        pub use raftmap_node::tls::config::{ClientAuth, TlsError, TlsFiles};
    }

    /// The name of the cluster in them.
    pub mod identity {
        pub use raftmap_node::tls::identity::{ClusterName, NameError};
    }

    /// Settings that follow renewed files.
    pub mod renewal {
        pub use raftmap_node::tls::renewal::ServerTls;
    }
}

/// The users of a client port.
pub mod users {
    pub use raftmap_node::users::{Fault, Users, UsersError};
}

/// What a node reports.
pub mod observe {
    /// The audit log of a client port.
    pub mod audit {
        pub use raftmap_node::observe::audit::Audit;
    }

    /// Metrics go to the recorder of the crate `metrics`.
    pub mod metrics {
        pub use raftmap_node::observe::metrics::BUCKET_SECONDS;
    }

    /// Traces of requests, and their export to a collector.
    pub mod traces {
        pub use raftmap_node::observe::traces::{Collector, CollectorError, Exporter, Span, Tracer};
    }
}

/// The calls of [`ReadAndWrite`].
pub mod api {
    pub use raftmap_node::api::{
        Backup, Call, Code, Consistency, DeleteValueInput, Failure, FailureOutcome, GetValueInput,
        MembersChange, ProposeValueInput, ReadAndWrite, ReadOptions, ScanInput, ScanPage, ScanPages,
        TransactInput, WatchInput, WatchPages, Watching,
    };
    pub use raftmap_proto::v1::{Member, MemberStatus, MembersResponse, StatusResponse};
}

/// The requests and responses in those calls.
pub mod state {
    pub use raftmap_raft::LogIndex;
    pub use raftmap_state::{
        AddEntry, ChangeCause, Condition, Delete, DeleteAnswer, Expected, ExpireAtEntry, ExtendEntry, Get,
        GetAnswer, KeyRange, MapChange, MapName, MemberAddress, Moment, Operation, OperationResult,
        PublishEntry, Put, PutAnswer, PutEntry, Record, RenameEntry, Scan, ScanAnswer, SessionId,
        SessionOpened, SessionTag, TraceContext, Txn, TxnAnswer, Watch, WatchFrom, WatchPage,
    };
    pub use raftmap_state_disk::DiskOptions;

    /// What a request may contain.
    pub mod validate {
        pub use raftmap_state::validate::RequestLimits;
    }
}
