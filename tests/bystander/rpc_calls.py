"""A recipe for each method in the .proto files of the client port and the etcd port."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from . import tables
from .calls import Actor, Call
from .connections import Connections
from .http1 import ConnectWire, GatewayWire
from .messages import Fields, Rpc
from .wire import Outcome, Reply, Wire, connect

HOLD = "raftmap.v1.Transactions/Hold"
TAKE = "raftmap.v1.Turns/Take"

Recipes = dict[str, Callable[[Actor], Fields]]


def _end(prefix: bytes) -> bytes:
    return prefix + b"\xff"


def _keys(a: Actor) -> Fields:
    return {"map": a.user.map, "keys": [a.key()]}


def _range(a: Actor) -> Fields:
    return {"start": a.key(""), "end": _end(a.key(""))}


def _scan(a: Actor) -> Fields:
    return {"map": a.user.map, **_range(a)}


def _watch(a: Actor) -> Fields:
    return {"map": a.user.map, "ranges": [_range(a)], "messages": True}


def _put(a: Actor) -> Fields:
    return {"map": a.user.map, "entries": [{"key": a.key(), "value": a.value, "ttl_ms": 50}]}


def changes(a: Actor) -> Fields:
    return {"map": a.user.map, "then": [{"put": {"key": a.key(), "value": a.value}}]}


def _txn(a: Actor) -> Fields:
    then = [
        {"get": a.key()},
        {"add": {"key": a.key("sum"), "amount": 1}},
        {"publish": {"key": a.key(), "value": a.value}},
        {"rename": {"key": a.key("sum"), "to": a.key("renamed")}},
    ]
    return {"map": a.user.map, "conditions": [{"key": a.key(), "exists": True}], "then": then, "wait_ms": 10}


def _take(a: Actor) -> Fields:
    keys = {"map": a.user.map, "read": [a.key()], "written": [a.key(), a.key("other")], "ranges": [_range(a)]}
    return {"turn": a.random.randrange(1, 1 << 64), "maps": [keys]}


def _etcd_changes(a: Actor) -> Fields:
    return {"changes": [{"key": a.etcd_key(), "value": a.value}]}


def _nothing(a: Actor) -> Fields:
    return {}


def _each(service: str, methods: str, recipe: Callable[[Actor], Fields]) -> Recipes:
    return {f"{service}/{method}": recipe for method in methods.split()}


_HEALTH = _each("grpc.health.v1.Health", "Check Watch", _nothing)

#: Changes of members name a server that does not exist, at a port where none listens.
_NOWHERE = "127.0.0.1:1"

_OWN: Recipes = {
    **_each("raftmap.v1.Map", "Get Delete", _keys),
    **_each("raftmap.v1.Map", "Scan ScanPage", _scan),
    **_each("raftmap.v1.Map", "Watch WatchPage", _watch),
    **_each("raftmap.v1.Map", "DropMap OpenSession", lambda a: {"map": a.user.map}),
    "raftmap.v1.Map/Put": _put,
    "raftmap.v1.Map/Txn": _txn,
    "raftmap.v1.Map/Maps": _nothing,
    "raftmap.v1.Map/ImportEtcd": lambda a: {"revision": 1 << 40, "leases": [{"id": a.lease, "ttl_seconds": 2}]},
    "raftmap.v1.Map/Pipeline": lambda a: {"requests": [{"tag": 1, "get": _keys(a)}, {"tag": 2, "put": _put(a)}]},
    "raftmap.v1.Ranges/Read": lambda a: {"scan": _scan(a), "page_bytes": 1},
    "raftmap.v1.Ranges/Count": _scan,
    **_each("raftmap.v1.Transactions", "Get Hold", lambda a: {"maps": [_keys(a)]}),
    "raftmap.v1.Transactions/Commit": lambda a: {"maps": [changes(a)]},
    "raftmap.v1.RangeTransactions/Get": lambda a: {"maps": [_keys(a)], "ranges": [_scan(a)]},
    "raftmap.v1.RangeTransactions/Commit": lambda a: {"maps": [changes(a)], "ranges": [{**_scan(a), "revision": 1}]},
    TAKE: _take,
    "raftmap.v1.LargeKeys/Commit": changes,
    "raftmap.v1.LargeKeys/Preview": lambda a: {"map": a.user.map, "key": a.key()},
    "raftmap.v1.Collections/Decode": lambda a: {"value": a.value, "elements": [{"name": b"field"}]},
    **_each("raftmap.v1.Cluster", "Members Status Backup", _nothing),
    "raftmap.v1.Cluster/AddMember": lambda a: {"member": {"id": 9, "peer_address": _NOWHERE}},
    "raftmap.v1.Cluster/RemoveMember": lambda a: {"id": 9},
    "raftmap.v1.Console/Overview": lambda a: {"history_ms": 1000},
    "raftmap.v1.Contents/Summary": _nothing,
    "raftmap.v1.Contents/ChangeEtcd": _etcd_changes,
    "raftmap.v1.Contents/Settings": lambda a: {"users": [a.user.name]},
    "raftmap.v1.Revert/Time": _nothing,
    "raftmap.v1.Revert/SwapEtcd": lambda a: {**_etcd_changes(a), "mod_revisions": [0]},
    **_HEALTH,
    "grpc.reflection.v1.ServerReflection/ServerReflectionInfo": lambda a: {"list_services": "*"},
    "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": lambda a: {"list_services": "*"},
}


def _etcd_range(a: Actor) -> Fields:
    return {"key": a.etcd_key(""), "range_end": _end(a.etcd_key(""))}


def _etcd_put(a: Actor) -> Fields:
    return {"key": a.etcd_key(), "value": a.value, "lease": a.lease}


def _etcd_txn(a: Actor) -> Fields:
    success = [{"request_put": _etcd_put(a)}, {"request_range": _etcd_range(a)}]
    return {"compare": [{"key": a.etcd_key(), "result": "GREATER", "version": 0}], "success": success}


def _campaign(a: Actor) -> Fields:
    return {"name": a.etcd_key("election"), "lease": a.lease, "value": a.value}


def _leader(a: Actor) -> Fields:
    return {"leader": a.learned.get("leader") or {"name": a.etcd_key("election"), "key": a.etcd_key(), "rev": 1}}


_ETCD: Recipes = {
    **_each("etcdserverpb.KV", "Range RangeStream DeleteRange", _etcd_range),
    "etcdserverpb.KV/Put": _etcd_put,
    "etcdserverpb.KV/Txn": _etcd_txn,
    "etcdserverpb.KV/Compact": lambda a: {"revision": a.learned.get("header", {}).get("revision", 3)},
    "etcdserverpb.Watch/Watch": lambda a: {"create_request": {**_etcd_range(a), "start_revision": 1}},
    "etcdserverpb.Lease/LeaseGrant": lambda a: {"TTL": 2},
    **_each("etcdserverpb.Lease", "LeaseRevoke LeaseKeepAlive", lambda a: {"ID": a.lease}),
    "etcdserverpb.Lease/LeaseTimeToLive": lambda a: {"ID": a.lease, "keys": True},
    "etcdserverpb.Lease/LeaseLeases": _nothing,
    "v3lockpb.Lock/Lock": lambda a: {"name": a.etcd_key("lock"), "lease": a.lease},
    "v3lockpb.Lock/Unlock": lambda a: {"key": a.etcd_key()},
    "v3electionpb.Election/Campaign": _campaign,
    **_each("v3electionpb.Election", "Proclaim Resign", _leader),
    **_each("v3electionpb.Election", "Leader Observe", lambda a: {"name": a.etcd_key("election")}),
    "etcdserverpb.Cluster/MemberList": _nothing,
    "etcdserverpb.Cluster/MemberAdd": lambda a: {"peer_urls": [f"http://{_NOWHERE}"]},
    **_each("etcdserverpb.Cluster", "MemberRemove MemberUpdate MemberPromote", lambda a: {"ID": 9}),
    "etcdserverpb.Maintenance/Alarm": lambda a: {"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"},
    **_each("etcdserverpb.Maintenance", "Status Defragment Snapshot", _nothing),
    "etcdserverpb.Maintenance/MoveLeader": lambda a: {"targetID": 2},
    "etcdserverpb.Auth/Authenticate": lambda a: {"name": a.user.account, "password": a.own.token},
    **_each("etcdserverpb.Auth", "AuthStatus AuthEnable AuthDisable UserList RoleList", _nothing),
    **_each(
        "etcdserverpb.Auth",
        "UserAdd UserGet UserDelete UserChangePassword UserRevokeRole RoleAdd RoleGrantPermission",
        lambda a: {"name": "bystander"},
    ),
    **_each("etcdserverpb.Auth", "RoleGet RoleDelete RoleRevokePermission", lambda a: {"role": "bystander"}),
    "etcdserverpb.Auth/UserGrantRole": lambda a: {"user": a.user.account, "role": "bystander"},
    **_HEALTH,
}

_RECIPES = {"own": _OWN, "etcd": _ETCD}


async def release(actor: Actor, turn: int) -> None:
    await actor.shared.attempt("Transactions/Commit", turn=turn)


@dataclass
class RpcCall(Call[Rpc]):
    @property
    def is_pipelined(self) -> bool:
        return not (self.form and Rpc(tables.methods(self.port)[self.name], {}).is_endless)

    @property
    def may_stay_silent(self) -> bool:
        return self.name.endswith("/Observe")

    async def open(self, connections: Connections) -> Wire[Rpc]:
        if not self.form:
            return await connections.open_grpc(self.port)
        kind = ConnectWire if self.port == "own" else GatewayWire
        return connections.keep(kind(await connect(connections.port(self.port)), connections.token))

    async def prepare(self, actor: Actor) -> None:
        if self.port == "own":
            entry = {"key": actor.key(), "value": actor.value}
            await actor.shared.attempt("Map/Put", map=actor.user.map, entries=[entry])
            return
        if actor.learned is None or self.name.endswith("/LeaseRevoke"):
            await actor.shared.attempt("etcdserverpb.Lease/LeaseGrant", ID=actor.lease, TTL=3600)
        reply = await actor.shared.attempt("etcdserverpb.KV/Put", **_etcd_put(actor))
        if self.name.startswith("v3electionpb."):
            reply = await actor.shared.attempt("v3electionpb.Election/Campaign", **_campaign(actor))
        actor.learned = reply.content if reply.outcome == Outcome.OK else {}

    def request(self, actor: Actor) -> Rpc:
        return Rpc(tables.methods(self.port)[self.name], _RECIPES[self.port][self.name](actor))

    def with_text(self, actor: Actor, text: bytes) -> Iterator[Rpc]:
        prefix = actor.etcd_key("") if self.port == "etcd" else b"/"
        for request in self.request(actor).with_text(text, prefix):
            if self.name == TAKE:
                request.fields["turn"] = _take(actor)["turn"]
            yield request

    async def after_reply(self, actor: Actor, reply: Reply) -> None:
        if self.name in (HOLD, TAKE) and reply.outcome == Outcome.OK and "turn" in reply.content:
            await release(actor, reply.content["turn"])

    async def after_cancel(self, actor: Actor, request: Rpc) -> None:
        if self.name == TAKE:
            await release(actor, request.fields["turn"])


def rpc_calls(port: str) -> list[RpcCall]:
    names = tables.methods(port)
    tables.require_recipes(names, _RECIPES[port], __file__)
    in_json = names if port == "own" else tables.gateway_paths()
    return [*(RpcCall(port, name) for name in names), *(RpcCall(port, name, "JSON") for name in in_json)]
