//! Makes etcd read-only with an alarm, and writable again.
//!
//! The alarm is CORRUPT. It is a log entry, and each member rejects all later changes: puts, deletions, compactions, and
//! the creation and end of leases. Reads and watches continue, because they are not log entries. NOSPACE would not do:
//! it still allows deletions, and puts in nested transactions.

use std::time::Duration;

use connectrpc::ConnectError;
use raftmap_etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use raftmap_etcd_proto::etcdserverpb::{AlarmRequest, AlarmType};

use super::error::Error;
use crate::client::etcd::access::Access;
use crate::client::etcd::connection::Connection;
use crate::client::etcd::source::Source;

/// The member that the alarm names. etcd accepts any ID, and this one tells the alarm apart from etcd's own.
const MEMBER_ID: u64 = u64::from_be_bytes(*b"\0raftmap");

/// How often to try to clear the alarm, how long each attempt may take, and the pause after it.
const CLEAR_ATTEMPTS: u32 = 15;
const CLEAR_TIMEOUT: Duration = Duration::from_secs(10);
const CLEAR_PAUSE: Duration = Duration::from_secs(1);

fn request(action: AlarmAction) -> AlarmRequest {
    AlarmRequest { action: action.into(), member_id: MEMBER_ID, alarm: AlarmType::CORRUPT.into() }
}

/// Whether a take-over has raised the alarm. Fails if etcd has raised it itself.
pub(super) async fn is_raised(source: &mut Source<'_>) -> Result<bool, Error> {
    let listed = source.call(async |etcd| etcd.call(request(AlarmAction::GET)).await).await?;
    let alarms = listed.alarms;
    match alarms.iter().find(|alarm| alarm.member_id != MEMBER_ID) {
        Some(alarm) => Err(Error::failed(format!(
            "etcd reports that the data of its member {:x} is corrupt\nRepair etcd first, or import from a sound \
             member without --take-over.",
            alarm.member_id
        ))),
        None => Ok(!alarms.is_empty()),
    }
}

/// Fails unless the user may change alarms. The alarm must not be raised: this clears it.
pub(super) async fn check_permission(source: &mut Source<'_>) -> Result<(), ConnectError> {
    source.call(async |etcd| etcd.call(request(AlarmAction::DEACTIVATE)).await).await.map(drop)
}

pub(super) async fn raise(source: &mut Source<'_>) -> Result<(), ConnectError> {
    source.call(async |etcd| etcd.call(request(AlarmAction::ACTIVATE)).await).await.map(drop)
}

/// Uses new connections, because a broken one may be the reason to clear the alarm.
pub(super) async fn clear(access: &Access) -> Result<(), ConnectError> {
    let attempt = async || {
        let call = async { Connection::open(access).await?.call(request(AlarmAction::DEACTIVATE)).await };
        let timed_out = |_| ConnectError::deadline_exceeded("etcd does not respond");
        tokio::time::timeout(CLEAR_TIMEOUT, call).await.map_err(timed_out)?.map(drop)
    };
    for _ in 1..CLEAR_ATTEMPTS {
        if attempt().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(CLEAR_PAUSE).await;
    }
    attempt().await
}
