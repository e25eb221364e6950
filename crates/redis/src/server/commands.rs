//! `COMMAND` and `PING`.

use bytes::Bytes;
use raftmap_redis_data::command::{COMMANDS, Command, Outcome, is, wrong_number};
use raftmap_redis_data::refusal::SYNTAX;
use raftmap_redis_data::reply::Reply;

pub(crate) fn command(words: &[Bytes]) -> Outcome {
    let all = || COMMANDS.iter();
    let named = |words: &[Bytes]| -> Vec<Option<&'static Command>> {
        words.iter().map(|word| all().find(|command| is(word, command.name))).collect()
    };
    Ok(match words {
        [] => Reply::Array(all().map(describe).collect()),
        [count] if is(count, "COUNT") => Reply::count(COMMANDS.len()),
        [list] if is(list, "LIST") => Reply::Array(all().map(|command| Reply::text(command.name)).collect()),
        [info] if is(info, "INFO") => Reply::Array(all().map(describe).collect()),
        [info, names @ ..] if is(info, "INFO") => {
            let describe = |command: Option<&Command>| command.map_or(Reply::NullArray, describe);
            Reply::Array(named(names).into_iter().map(describe).collect())
        }
        // Without this documentation, redis-cli uses its built-in copy.
        [docs, ..] if is(docs, "DOCS") => Reply::Map(Vec::new()),
        _ => return Err(SYNTAX),
    })
}

fn describe(command: &Command) -> Reply {
    let flag = Reply::Status(if command.writes { "write" } else { "readonly" }.into());
    let mut words = vec![Reply::text(command.name), Reply::Integer(command.arity), Reply::Array(vec![flag])];
    words.extend(command.keys.positions().map(Reply::Integer));
    Reply::Array(words)
}

pub(crate) fn ping(words: &[Bytes]) -> Outcome {
    match words {
        [] => Ok(Reply::Status("PONG".into())),
        [message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(wrong_number("ping")),
    }
}
