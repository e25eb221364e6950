//! All commands, with their numbers of arguments, their keys and their effects.

use bytes::Bytes;

use super::algebra::Operator::{Difference, Intersection, Union};
use super::connection::ConnectionCommand;
use super::definition::{Command, Outcome, Run};
use super::key_positions::Keys;
use super::ranges::By;
use super::{algebra, collections, expiry, hashes, keys, ranges, sets, sorted_sets, strings};
use crate::collection::Kind::{Hash, Set, SortedSet};
use crate::draft::Draft;

const fn draft(
    name: &'static str,
    arity: i64,
    keys: Keys,
    writes: (bool, bool),
    run: fn(&mut Draft, &[Bytes]) -> Outcome,
) -> Command {
    Command {
        name,
        arity,
        keys,
        writes: writes.0,
        grows: writes.1,
        reads_ranges: false,
        run: Run::Draft(run),
    }
}

/// Like [`draft`], for a command that may read many elements.
const fn ranged(
    name: &'static str,
    arity: i64,
    keys: Keys,
    writes: (bool, bool),
    run: fn(&mut Draft, &[Bytes]) -> Outcome,
) -> Command {
    Command { reads_ranges: true, ..draft(name, arity, keys, writes, run) }
}

const fn connection_command(name: &'static str, arity: i64, run: ConnectionCommand) -> Command {
    Command {
        name,
        arity,
        keys: Keys::None,
        writes: false,
        grows: false,
        reads_ranges: false,
        run: Run::Connection(run),
    }
}

const ONE: Keys = Keys::First(1);
const TWO: Keys = Keys::First(2);

/// Whether a command may change keys, and whether it may need more memory.
const READS: (bool, bool) = (false, false);
const CHANGES: (bool, bool) = (true, false);
const GROWS: (bool, bool) = (true, true);

// One line for each command is easier to read.
#[rustfmt::skip]
pub(crate) static COMMANDS: &[Command] = &[
    draft("append", 3, ONE, GROWS, strings::append),
    ranged("copy", -3, TWO, GROWS, keys::copy),
    draft("decr", 2, ONE, GROWS, strings::decr),
    draft("decrby", 3, ONE, GROWS, strings::decr_by),
    draft("del", -2, Keys::All, CHANGES, keys::del),
    draft("exists", -2, Keys::All, READS, keys::exists),
    draft("expire", -3, ONE, CHANGES, expiry::expire),
    draft("expireat", -3, ONE, CHANGES, expiry::expire_at),
    draft("expiretime", 2, ONE, READS, expiry::expire_time),
    draft("get", 2, ONE, READS, strings::get),
    draft("getbit", 3, ONE, READS, strings::get_bit),
    draft("getdel", 2, ONE, CHANGES, strings::get_del),
    draft("getex", -2, ONE, CHANGES, strings::get_ex),
    draft("getrange", 4, ONE, READS, strings::get_range),
    draft("getset", 3, ONE, GROWS, strings::get_set),
    draft("hdel", -3, ONE, CHANGES, |d, w| collections::remove(d, w, Hash)),
    draft("hexists", 3, ONE, READS, |d, w| collections::contains(d, w, Hash)),
    draft("hget", 3, ONE, READS, hashes::get),
    ranged("hgetall", 2, ONE, READS, hashes::get_all),
    draft("hincrby", 4, ONE, GROWS, hashes::incr_by),
    draft("hincrbyfloat", 4, ONE, GROWS, hashes::incr_by_float),
    ranged("hkeys", 2, ONE, READS, hashes::keys),
    draft("hlen", 2, ONE, READS, |d, w| collections::len(d, w, Hash)),
    draft("hmget", -3, ONE, READS, hashes::get_many),
    draft("hmset", -4, ONE, GROWS, hashes::set_many),
    ranged("hrandfield", -2, ONE, READS, |d, w| collections::random(d, w, Hash)),
    ranged("hscan", -3, ONE, READS, |d, w| collections::scan(d, w, Hash)),
    draft("hset", -4, ONE, GROWS, hashes::set),
    draft("hsetnx", 4, ONE, GROWS, hashes::set_new),
    draft("hstrlen", 3, ONE, READS, hashes::str_len),
    ranged("hvals", 2, ONE, READS, hashes::values),
    draft("incr", 2, ONE, GROWS, strings::incr),
    draft("incrby", 3, ONE, GROWS, strings::incr_by),
    draft("incrbyfloat", 3, ONE, GROWS, strings::incr_by_float),
    draft("mget", -2, Keys::All, READS, strings::get_many),
    draft("mset", -3, Keys::WithValues, GROWS, strings::set_many),
    draft("msetnx", -3, Keys::WithValues, GROWS, strings::set_many_new),
    draft("persist", 2, ONE, CHANGES, expiry::persist),
    draft("pexpire", -3, ONE, CHANGES, expiry::pexpire),
    draft("pexpireat", -3, ONE, CHANGES, expiry::pexpire_at),
    draft("pexpiretime", 2, ONE, READS, expiry::pexpire_time),
    draft("psetex", 4, ONE, GROWS, strings::pset_ex),
    draft("pttl", 2, ONE, READS, expiry::pttl),
    draft("publish", 3, ONE, CHANGES, keys::publish),
    draft("rename", 3, TWO, CHANGES, keys::rename),
    draft("renamenx", 3, TWO, CHANGES, keys::rename_new),
    draft("sadd", -3, ONE, GROWS, sets::add),
    draft("scard", 2, ONE, READS, |d, w| collections::len(d, w, Set)),
    ranged("sdiff", -2, Keys::All, READS, |d, w| algebra::of_sets(d, w, Difference)),
    ranged("sdiffstore", -3, Keys::All, GROWS, |d, w| algebra::store_sets(d, w, Difference)),
    draft("set", -3, ONE, GROWS, strings::set),
    draft("setbit", 4, ONE, GROWS, strings::set_bit),
    draft("setex", 4, ONE, GROWS, strings::set_ex),
    draft("setnx", 3, ONE, GROWS, strings::set_new),
    draft("setrange", 4, ONE, GROWS, strings::set_range),
    ranged("sinter", -2, Keys::All, READS, |d, w| algebra::of_sets(d, w, Intersection)),
    ranged("sintercard", -3, Keys::Counted(0), READS, algebra::count_of_sets),
    ranged("sinterstore", -3, Keys::All, GROWS, |d, w| algebra::store_sets(d, w, Intersection)),
    draft("sismember", 3, ONE, READS, |d, w| collections::contains(d, w, Set)),
    ranged("smembers", 2, ONE, READS, sets::members),
    draft("smismember", -3, ONE, READS, sets::contains_many),
    draft("smove", 4, TWO, CHANGES, sets::move_member),
    ranged("spop", -2, ONE, CHANGES, sets::pop),
    ranged("srandmember", -2, ONE, READS, |d, w| collections::random(d, w, Set)),
    draft("srem", -3, ONE, CHANGES, |d, w| collections::remove(d, w, Set)),
    ranged("sscan", -3, ONE, READS, |d, w| collections::scan(d, w, Set)),
    draft("strlen", 2, ONE, READS, strings::str_len),
    draft("substr", 4, ONE, READS, strings::get_range),
    ranged("sunion", -2, Keys::All, READS, |d, w| algebra::of_sets(d, w, Union)),
    ranged("sunionstore", -3, Keys::All, GROWS, |d, w| algebra::store_sets(d, w, Union)),
    draft("touch", -2, Keys::All, READS, keys::exists),
    draft("ttl", 2, ONE, READS, expiry::ttl),
    draft("type", 2, ONE, READS, keys::type_of),
    draft("unlink", -2, Keys::All, CHANGES, keys::del),
    draft("zadd", -4, ONE, GROWS, sorted_sets::add),
    draft("zcard", 2, ONE, READS, |d, w| collections::len(d, w, SortedSet)),
    ranged("zcount", 4, ONE, READS, |d, w| ranges::count(d, w, By::Score)),
    ranged("zdiff", -3, Keys::Counted(0), READS, |d, w| algebra::of_sorted_sets(d, w, Difference, "zdiff")),
    ranged("zdiffstore", -4, Keys::Counted(1), GROWS, |d, w| algebra::store_sorted_sets(d, w, Difference, "zdiffstore")),
    draft("zincrby", 4, ONE, GROWS, sorted_sets::incr_by),
    ranged("zinter", -3, Keys::Counted(0), READS, |d, w| algebra::of_sorted_sets(d, w, Intersection, "zinter")),
    ranged("zintercard", -3, Keys::Counted(0), READS, algebra::count_of_sorted_sets),
    ranged("zinterstore", -4, Keys::Counted(1), GROWS, |d, w| algebra::store_sorted_sets(d, w, Intersection, "zinterstore")),
    ranged("zlexcount", 4, ONE, READS, |d, w| ranges::count(d, w, By::Member)),
    ranged("zmpop", -4, Keys::Counted(0), CHANGES, sorted_sets::pop_first),
    draft("zmscore", -3, ONE, READS, sorted_sets::scores),
    ranged("zpopmax", -2, ONE, CHANGES, |d, w| sorted_sets::pop(d, w, true)),
    ranged("zpopmin", -2, ONE, CHANGES, |d, w| sorted_sets::pop(d, w, false)),
    ranged("zrandmember", -2, ONE, READS, |d, w| collections::random(d, w, SortedSet)),
    ranged("zrange", -4, ONE, READS, |d, w| ranges::get(d, w, None)),
    ranged("zrangebylex", -4, ONE, READS, |d, w| ranges::get(d, w, Some((By::Member, false)))),
    ranged("zrangebyscore", -4, ONE, READS, |d, w| ranges::get(d, w, Some((By::Score, false)))),
    ranged("zrangestore", -5, TWO, GROWS, ranges::store),
    ranged("zrank", -3, ONE, READS, |d, w| sorted_sets::rank(d, w, false)),
    draft("zrem", -3, ONE, CHANGES, |d, w| collections::remove(d, w, SortedSet)),
    ranged("zremrangebylex", 4, ONE, CHANGES, |d, w| ranges::remove(d, w, By::Member)),
    ranged("zremrangebyrank", 4, ONE, CHANGES, |d, w| ranges::remove(d, w, By::Rank)),
    ranged("zremrangebyscore", 4, ONE, CHANGES, |d, w| ranges::remove(d, w, By::Score)),
    ranged("zrevrange", -4, ONE, READS, |d, w| ranges::get(d, w, Some((By::Rank, true)))),
    ranged("zrevrangebylex", -4, ONE, READS, |d, w| ranges::get(d, w, Some((By::Member, true)))),
    ranged("zrevrangebyscore", -4, ONE, READS, |d, w| ranges::get(d, w, Some((By::Score, true)))),
    ranged("zrevrank", -3, ONE, READS, |d, w| sorted_sets::rank(d, w, true)),
    ranged("zscan", -3, ONE, READS, |d, w| collections::scan(d, w, SortedSet)),
    draft("zscore", 3, ONE, READS, sorted_sets::score),
    ranged("zunion", -3, Keys::Counted(0), READS, |d, w| algebra::of_sorted_sets(d, w, Union, "zunion")),
    ranged("zunionstore", -4, Keys::Counted(1), GROWS, |d, w| algebra::store_sorted_sets(d, w, Union, "zunionstore")),
    connection_command("asking", 1, ConnectionCommand::Asking),
    connection_command("auth", -2, ConnectionCommand::Auth),
    connection_command("client", -2, ConnectionCommand::Client),
    connection_command("cluster", -2, ConnectionCommand::Cluster),
    connection_command("command", -1, ConnectionCommand::Command),
    connection_command("config", -2, ConnectionCommand::Config),
    connection_command("dbsize", 1, ConnectionCommand::DbSize),
    connection_command("discard", 1, ConnectionCommand::Discard),
    connection_command("echo", 2, ConnectionCommand::Echo),
    connection_command("eval", -3, ConnectionCommand::Eval),
    connection_command("eval_ro", -3, ConnectionCommand::EvalReadOnly),
    connection_command("evalsha", -3, ConnectionCommand::EvalSha),
    connection_command("evalsha_ro", -3, ConnectionCommand::EvalShaReadOnly),
    connection_command("exec", 1, ConnectionCommand::Exec),
    connection_command("flushall", -1, ConnectionCommand::FlushAll),
    connection_command("flushdb", -1, ConnectionCommand::FlushDb),
    connection_command("function", -2, ConnectionCommand::Function),
    connection_command("hello", -1, ConnectionCommand::Hello),
    connection_command("info", -1, ConnectionCommand::Info),
    connection_command("keys", 2, ConnectionCommand::Keys),
    connection_command("multi", 1, ConnectionCommand::Multi),
    connection_command("ping", -1, ConnectionCommand::Ping),
    connection_command("psubscribe", -2, ConnectionCommand::PSubscribe),
    connection_command("pubsub", -2, ConnectionCommand::PubSub),
    connection_command("punsubscribe", -1, ConnectionCommand::PUnsubscribe),
    connection_command("quit", -1, ConnectionCommand::Quit),
    connection_command("randomkey", 1, ConnectionCommand::RandomKey),
    connection_command("readonly", 1, ConnectionCommand::Asking),
    connection_command("readwrite", 1, ConnectionCommand::Asking),
    connection_command("reset", 1, ConnectionCommand::Reset),
    connection_command("role", 1, ConnectionCommand::Role),
    connection_command("scan", -2, ConnectionCommand::Scan),
    connection_command("script", -2, ConnectionCommand::Script),
    connection_command("select", 2, ConnectionCommand::Select),
    connection_command("sentinel", -2, ConnectionCommand::Sentinel),
    connection_command("subscribe", -2, ConnectionCommand::Subscribe),
    connection_command("time", 1, ConnectionCommand::Time),
    connection_command("unsubscribe", -1, ConnectionCommand::Unsubscribe),
    connection_command("unwatch", 1, ConnectionCommand::Unwatch),
    connection_command("wait", 3, ConnectionCommand::Wait),
    connection_command("waitaof", 4, ConnectionCommand::WaitAof),
    Command { keys: Keys::All, ..connection_command("watch", -2, ConnectionCommand::Watch) },
];
