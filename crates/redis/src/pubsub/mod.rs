//! Publish and subscribe. A message is part of a transaction of the map, and each server delivers it when it applies
//! that. So subscribers get all messages since they subscribed, in order, and after the changes of the same transaction.
//!
//! | module | task |
//! |---|---|
//! | `topic_map` | finds the topics that match a channel |
//! | `setting`, `recorded` | which [keyspace notifications](raftmap_redis_data::notification) are selected, and which databases have subscribers |
//! | `subscribers` | decides which connections of this server get a change |
//! | `queue` | the messages that wait for a connection |
//! | `broker` | connects the subscribers to the node |
//! | `counts`, `report` | the numbers of subscribers at all servers, and `PUBSUB` |
//!
//! Messages come from a queue of the state machine. A watch would lose them when a large write or a dropped map resets
//! it.

mod broker;
mod counts;
mod queue;
mod recorded;
mod report;
mod setting;
mod subscribers;
mod topic_map;

pub(crate) use raftmap_redis_data::topic::{Topic, TopicKind};

pub(crate) use self::broker::Broker;
pub(crate) use self::counts::Counts;
pub(crate) use self::queue::{Message, Queue};
pub(crate) use self::recorded::store_flags;
pub(crate) use self::report::{Numbers, may_subscribe, report};
