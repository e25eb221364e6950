//! Clients block on a list, one after the other. Then it gets an item for each. None may stay blocked, and within one
//! term, none may overtake another.

use std::thread::sleep;

use redis::{Client, Connection, FromRedisValue, InfoDict, RedisResult, cmd};

use super::steps::repeat;
use crate::redis_session::{RETRY_DELAY, Session, connect};

const WAITERS: usize = 3;

pub(super) fn run(key: &str, session: Session) -> Result<usize, String> {
    let trials = repeat(&mut [session], |session, number| {
        sleep(5 * RETRY_DELAY);
        // A fault ends a trial without a verdict.
        let verdict = trial(session, &format!("{key}-{number}")).unwrap_or(Ok(0));
        verdict.map_err(|reason| format!("{key}-{number}: {reason}"))
    })?;
    Ok(trials.into_iter().sum())
}

/// The term, if the server is the leader. Other servers pass their waiters on again whenever a link breaks.
fn term_as_leader(server: &Client, redis: &mut Connection) -> RedisResult<Option<String>> {
    let info: InfoDict = cmd("INFO").query(redis)?;
    // ROLE would not tell: each server that takes writes is a "master".
    let leader: Vec<String> = cmd("SENTINEL").arg(("GET-MASTER-ADDR-BY-NAME", "mymaster")).query(redis)?;
    Ok(info
        .get("master_replid")
        .filter(|_| leader.join(":") == server.get_connection_info().addr().to_string()))
}

fn trial(session: &mut Session, key: &str) -> RedisResult<Result<usize, String>> {
    let server = session.server()?;
    let (mut observer, mut waiters) = (connect(&server)?, Vec::new());
    let term = term_as_leader(&server, &mut observer)?;
    for _ in 0..WAITERS {
        let mut waiter = connect(&server)?;
        let id: u64 = cmd("CLIENT").arg("ID").query(&mut waiter)?;
        waiter.send_packed_command(&cmd("BLPOP").arg(key).arg(0).get_packed_command())?;
        let mut listed = || cmd("CLIENT").arg(("LIST", "ID", id)).query::<String>(&mut observer);
        for attempt in 0.. {
            if listed()?.contains("flags=b") {
                break;
            } else if attempt == 10 {
                return Ok(Ok(0));
            }
            sleep(RETRY_DELAY);
        }
        waiters.push(waiter);
    }
    cmd("RPUSH").arg(key).arg(Vec::from_iter(0..WAITERS)).exec(&mut connect(&session.server()?)?)?;
    let mut items = Vec::new();
    for mut waiter in waiters {
        match waiter.recv_response() {
            Err(error) if error.is_timeout() && cmd("LLEN").arg(key).query::<u64>(&mut observer)? > 0 => {
                return Ok(Err("a client stays blocked, although the list has items".to_owned()));
            }
            reply => items.push(<(String, usize)>::from_redis_value(reply?)?.1),
        }
    }
    if !items.is_sorted() && term.is_some() && term == term_as_leader(&server, &mut observer)? {
        return Ok(Err(format!(
            "the clients got the items {items:?}, in the order in which they have blocked"
        )));
    }
    Ok(Ok(WAITERS))
}
