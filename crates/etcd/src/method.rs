//! The methods of etcd's API, and their paths in gRPC and in the JSON gateway.

use raftmap_node::front::EtcdCall::{self, Read, Wait, Write};

use crate::encoding::format::Format;
use crate::error::{Error, Status};

/// The most characters of an unknown path that an error repeats.
const SHOWN_CHARS_MAX: usize = 80;

/// A method with its path in gRPC, its path in the gateway after the version, and how it is counted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) grpc_path: &'static str,
    gateway_path: Option<&'static str>,
    pub(crate) kind: EtcdCall,
}

const fn route(method: Method, grpc_path: &'static str, gateway_path: &'static str, kind: EtcdCall) -> Route {
    Route { method, grpc_path, gateway_path: Some(gateway_path), kind }
}

const fn grpc_route(method: Method, grpc_path: &'static str, kind: EtcdCall) -> Route {
    Route { method, grpc_path, gateway_path: None, kind }
}

/// Defines [`Method`] and [`ROUTES`] from one list, so that each method has one route, and both have the same order.
macro_rules! methods {
    ($($route:ident(Method::$method:ident, $($argument:expr),+),)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($method),*
        }

        pub(crate) const ROUTES: &[Route] = &[$($route(Method::$method, $($argument),+)),*];
    };
}

methods! {
    route(Method::Range, "/etcdserverpb.KV/Range", "kv/range", Read),
    route(Method::Put, "/etcdserverpb.KV/Put", "kv/put", Write),
    route(Method::Txn, "/etcdserverpb.KV/Txn", "kv/txn", Write),
    route(Method::DeleteRange, "/etcdserverpb.KV/DeleteRange", "kv/deleterange", Write),
    route(Method::Compact, "/etcdserverpb.KV/Compact", "kv/compaction", Write),
    route(Method::Watch, "/etcdserverpb.Watch/Watch", "watch", Wait),
    route(Method::LeaseGrant, "/etcdserverpb.Lease/LeaseGrant", "lease/grant", Write),
    route(Method::LeaseRevoke, "/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", Write),
    route(Method::LeaseKeepAlive, "/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", Wait),
    route(Method::LeaseTimeToLive, "/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", Read),
    route(Method::LeaseLeases, "/etcdserverpb.Lease/LeaseLeases", "lease/leases", Read),
    route(Method::Lock, "/v3lockpb.Lock/Lock", "lock/lock", Wait),
    route(Method::Unlock, "/v3lockpb.Lock/Unlock", "lock/unlock", Write),
    route(Method::Campaign, "/v3electionpb.Election/Campaign", "election/campaign", Wait),
    route(Method::Proclaim, "/v3electionpb.Election/Proclaim", "election/proclaim", Write),
    route(Method::Leader, "/v3electionpb.Election/Leader", "election/leader", Read),
    route(Method::Observe, "/v3electionpb.Election/Observe", "election/observe", Wait),
    route(Method::Resign, "/v3electionpb.Election/Resign", "election/resign", Write),
    route(Method::MemberList, "/etcdserverpb.Cluster/MemberList", "cluster/member/list", Read),
    route(Method::Alarm, "/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", Read),
    route(Method::Status, "/etcdserverpb.Maintenance/Status", "maintenance/status", Read),
    route(Method::Defragment, "/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", Read),
    route(Method::AuthStatus, "/etcdserverpb.Auth/AuthStatus", "auth/status", Read),
    route(Method::Authenticate, "/etcdserverpb.Auth/Authenticate", "auth/authenticate", Read),
    route(Method::MemberAdd, "/etcdserverpb.Cluster/MemberAdd", "cluster/member/add", Write),
    route(Method::MemberRemove, "/etcdserverpb.Cluster/MemberRemove", "cluster/member/remove", Write),
    route(Method::MemberUpdate, "/etcdserverpb.Cluster/MemberUpdate", "cluster/member/update", Write),
    route(Method::MemberPromote, "/etcdserverpb.Cluster/MemberPromote", "cluster/member/promote", Write),
    route(Method::Snapshot, "/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", Wait),
    route(Method::MoveLeader, "/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", Write),
    route(Method::AuthEnable, "/etcdserverpb.Auth/AuthEnable", "auth/enable", Write),
    route(Method::AuthDisable, "/etcdserverpb.Auth/AuthDisable", "auth/disable", Write),
    route(Method::UserAdd, "/etcdserverpb.Auth/UserAdd", "auth/user/add", Write),
    route(Method::UserGet, "/etcdserverpb.Auth/UserGet", "auth/user/get", Read),
    route(Method::UserList, "/etcdserverpb.Auth/UserList", "auth/user/list", Read),
    route(Method::UserDelete, "/etcdserverpb.Auth/UserDelete", "auth/user/delete", Write),
    route(Method::UserChangePassword, "/etcdserverpb.Auth/UserChangePassword", "auth/user/changepw", Write),
    route(Method::UserGrantRole, "/etcdserverpb.Auth/UserGrantRole", "auth/user/grant", Write),
    route(Method::UserRevokeRole, "/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", Write),
    route(Method::RoleAdd, "/etcdserverpb.Auth/RoleAdd", "auth/role/add", Write),
    route(Method::RoleGet, "/etcdserverpb.Auth/RoleGet", "auth/role/get", Read),
    route(Method::RoleList, "/etcdserverpb.Auth/RoleList", "auth/role/list", Read),
    route(Method::RoleDelete, "/etcdserverpb.Auth/RoleDelete", "auth/role/delete", Write),
    route(Method::RoleGrantPermission, "/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", Write),
    route(Method::RoleRevokePermission, "/etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke", Write),
    grpc_route(Method::RangeStream, "/etcdserverpb.KV/RangeStream", Read),
    grpc_route(Method::HealthCheck, "/grpc.health.v1.Health/Check", Read),
    grpc_route(Method::HealthWatch, "/grpc.health.v1.Health/Watch", Wait),
}

/// What raftmap has instead of etcd's other methods, by the starts of their paths in gRPC and in the gateway.
const REPLACED: [(&str, &str, &str); 2] = [
    (
        "/etcdserverpb.Maintenance/Hash",
        "maintenance/hash",
        "servers compare their data by themselves; see `raftmap status`",
    ),
    (
        "/etcdserverpb.Maintenance/Downgrade",
        "maintenance/downgrade",
        "a cluster cannot return to an earlier feature level",
    ),
];

impl Route {
    /// Whether the audit log records each call: snapshots, and changes of members, the leader, users and roles.
    pub(crate) fn is_audited(&self) -> bool {
        let services = ["/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/", "/etcdserverpb.Auth/"];
        matches!(self.method, Method::Snapshot)
            || (self.kind == Write && services.iter().any(|service| self.grpc_path.starts_with(service)))
    }

    /// Its name in logs and traces.
    pub(crate) fn name(&self) -> &'static str {
        &self.grpc_path[1..]
    }

    /// Whether a call can rightly take longer than a request may.
    pub(crate) fn is_long(&self) -> bool {
        self.kind == Wait || matches!(self.method, Method::RangeStream | Method::Compact)
    }

    /// Finds the method at `path`.
    pub(crate) fn of(format: Format, path: &str) -> Result<&'static Self, Error> {
        let in_gateway = gateway_path(path).filter(|_| format == Format::Json);
        let found = match format {
            Format::Grpc => ROUTES.iter().find(|route| route.grpc_path == path),
            Format::Json => {
                ROUTES.iter().find(|route| in_gateway.is_some() && route.gateway_path == in_gateway)
            }
        };
        found.ok_or_else(|| {
            let shown: String = path.chars().take(SHOWN_CHARS_MAX).collect();
            let is_it = |(grpc, gateway, _): &&(&str, &str, &str)| {
                path.starts_with(grpc) || in_gateway.is_some_and(|path| path.starts_with(gateway))
            };
            match REPLACED.iter().find(is_it) {
                Some((.., instead)) => Error::unsupported(format!("{shown} is not supported: {instead}")),
                None if format == Format::Grpc => Error::unsupported(format!("{shown} is not supported")),
                None => {
                    let message = format!("raftmap: {shown} is not part of etcd's API, version 3").into();
                    Error { status: Status::NotFound, message, failure: None }
                }
            }
        })
    }
}

/// The path of a method in the gateway, without the version. Calls on leases have a second path, below `kv/`.
fn gateway_path(path: &str) -> Option<&str> {
    let path = ["/v3/", "/v3beta/"].into_iter().find_map(|version| path.strip_prefix(version))?;
    Some(path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path))
}
