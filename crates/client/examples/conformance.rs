//! The Rust interpreter of `tests/conformance`, whose `session.py` has the protocol: `conformance ENDPOINT`.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::TryStreamExt;
use raftmap_client::typed::{Scan, Transaction};
use raftmap_client::{Client, Code, Lock, Map, MapError, Security, outside_transaction};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tokio::time::sleep;

const DAY: Duration = Duration::from_secs(86_400);

static HAS_WARNED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Serialize, Deserialize)]
struct Part {
    n: i64,
    #[serde(default = "default_size")]
    size: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Value {
    n: i64,
    #[serde(default = "default_tag")]
    tag: String,
    part: Part,
    items: Vec<Part>,
}

fn default_size() -> u64 {
    7
}

fn default_tag() -> String {
    "none".to_owned()
}

impl Default for Part {
    fn default() -> Self {
        Self { n: 0, size: default_size() }
    }
}

#[derive(Deserialize)]
struct Program {
    call: String,
    maps: [String; 3],
    steps: Vec<Step>,
    timeout_ms: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    op: String,
    place: String,
    target: String,
    of: usize,
    to: usize,
    days: u32,
    field: String,
    number: i64,
    value: Option<Value>,
    if_absent: bool,
    meant: bool,
    writes: bool,
    kind: String,
    options: Options,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Options {
    start: String,
    end: Option<String>,
    after: String,
    prefix: String,
    reverse: bool,
    limit: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Map(#[from] MapError),
    #[error("an error of the program itself")]
    Thrown,
    #[error("the call was dropped")]
    Cancelled,
}

impl Failure {
    fn name(&self) -> &'static str {
        match self {
            Self::Thrown => "thrown",
            Self::Cancelled => "cancelled",
            Self::Map(error) if error.maybe_applied() => "unknown",
            Self::Map(MapError::Call(error)) if error.cause().code != Some(Code::INVALID) => "not applied",
            Self::Map(error) if error.to_string().contains("outside_transaction") => "beside tx",
            Self::Map(MapError::Call(_)) => "refused",
            Self::Map(MapError::WrongType(_)) => "unreadable",
            Self::Map(_) => "other",
        }
    }
}

type Variables = [Option<Value>; 3];

/// Blocks, because the closure of an update cannot wait.
fn receive<T: DeserializeOwned>() -> Option<T> {
    serde_json::from_str(&std::io::stdin().lines().next()?.ok()?).ok()
}

struct Run {
    client: Client,
    program: Program,
    maps: [Map<String, Value>; 2],
    numbers: Map<String, i64>,
    /// The time after which the call is to be dropped.
    cancel: watch::Sender<Duration>,
    woke: AtomicBool,
}

impl Run {
    async fn call(&self) -> Result<Vec<Json>, Failure> {
        match self.program.call.as_str() {
            "transaction" => self.cancellable(self.client.transaction(|tx| self.in_transaction(tx))).await,
            "named keys" => self.maps[0].transact(["a", "b", "c"], |values| self.in_map(values)).await,
            "direct" => self.without_closure(None).await,
            "lock" | "release" => self.under_lock().await,
            _ => self.update().await,
        }
    }

    async fn cancellable<T>(&self, call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let mut cancelled = self.cancel.subscribe();
        let cancellation = async {
            _ = cancelled.changed().await;
            let delay = *cancelled.borrow();
            sleep(delay).await;
        };
        tokio::select! {
            result = call => result,
            () = cancellation => Err(Failure::Cancelled),
        }
    }

    /// Always releases the lock, because a dropped one would warn if the suite cleared its map first.
    async fn under_lock(&self) -> Result<Vec<Json>, Failure> {
        let client = self.client.map(&self.program.maps[1]);
        let lock = client.lock("lock").ttl(DAY).await.map_err(MapError::from)?;
        let result = match self.program.call.as_str() {
            "lock" => self.cancellable(lock.transaction(|tx| self.in_transaction(tx))).await,
            _ => self.without_closure(Some(&lock)).await,
        };
        let released = lock.release().await.map_err(MapError::from);
        let results = result?;
        released?;
        Ok(results)
    }

    async fn without_closure(&self, lock: Option<&Lock>) -> Result<Vec<Json>, Failure> {
        let mut results = Vec::new();
        for step in &self.program.steps {
            let (objects, key) = self.locate(&step.place);
            let mistyped: Map<String, Value> = self.client.typed(&self.program.maps[2]);
            let map = if step.place.starts_with('2') { &mistyped } else { objects };
            match (step.op.as_str(), lock) {
                ("pop", _) => results.push(json!(map.remove(key).await?)),
                ("range", _) => results.push(range(map.scan(), step).await?.0),
                ("lose", _) => {
                    let client = self.client.map(&self.program.maps[1]);
                    client.delete("lock").await.map_err(MapError::from)?;
                }
                ("look", Some(lock)) => {
                    let looked: Result<(), MapError> = lock.transaction(|_| async { Ok(()) }).await;
                    results.push(json!(looked.is_ok()));
                }
                _ => _ = self.pause()?,
            }
        }
        Ok(results)
    }

    async fn update(&self) -> Result<Vec<Json>, Failure> {
        let mut results = Err(Failure::Cancelled);
        let change = |value: Option<Value>| {
            let mut values = BTreeMap::from_iter(value.map(|value| ("a".to_owned(), value)));
            results = self.in_map(&mut values);
            values.remove("a").unwrap_or_default()
        };
        match self.program.steps.iter().map(|step| step.days).max() {
            Some(days @ 1..) => self.maps[0].update_with_ttl("a", days * DAY, change).await?,
            _ => self.maps[0].update("a", change).await?,
        };
        results
    }

    fn locate<'a>(&self, place: &'a str) -> (&Map<String, Value>, &'a str) {
        (&self.maps[usize::from(place.starts_with('1'))], place.get(1..).unwrap_or_default())
    }

    async fn in_transaction(&self, tx: Transaction) -> Result<Vec<Json>, Failure> {
        let (mut variables, mut results) = (Variables::default(), Vec::new());
        for step in &self.program.steps {
            let ((map, key), ttl) = (self.locate(&step.place), step.days * DAY);
            match (step.op.as_str(), &variables[step.of]) {
                _ if step.place.starts_with('2') => results.extend(self.on_numbers(&tx, step).await?),
                ("range", _) => {
                    let (result, first) = range(tx.scan(map), step).await?;
                    results.push(result);
                    if step.kind == "items" {
                        variables[step.to] = first;
                    }
                }
                ("escape", _) if step.meant => drop(outside_transaction(map.get("z")).await?),
                ("escape", _) if step.writes => map.clear().await?,
                ("escape", _) => drop(map.get("z").await?),
                ("get", _) => {
                    variables[step.to] = tx.get(map, key).await?;
                    results.push(json!(variables[step.to]));
                }
                ("has", _) => results.push(json!(tx.get(map, key).await?.is_some())),
                ("set", Some(value)) if ttl.is_zero() => tx.insert(map, key, value)?,
                ("set", Some(value)) => tx.insert_with_ttl(map, key, value, ttl)?,
                ("replace", Some(value)) if ttl.is_zero() => tx.replace(map, key, value)?,
                ("replace", Some(value)) => tx.replace_with_ttl(map, key, value, ttl)?,
                ("delete", _) => tx.remove(map, key)?,
                ("move", _) => {
                    let (target, target_key) = self.locate(&step.target);
                    results.push(json!(tx.move_entry(map, key, target, target_key).await?));
                }
                ("expire", _) => results.push(json!(tx.expire(map, key, ttl).await?)),
                ("pause", _) if self.pause()? => {
                    sleep(10 * Duration::from_millis(self.program.timeout_ms)).await;
                    self.woke.store(true, Ordering::Relaxed);
                }
                _ => local(step, &mut variables),
            }
        }
        Ok(results)
    }

    async fn on_numbers(&self, tx: &Transaction, step: &Step) -> Result<Option<Json>, MapError> {
        let (map, key) = (&self.numbers, &step.place[1..]);
        match step.op.as_str() {
            "range" => Ok(Some(range(tx.scan(map), step).await?.0)),
            "get number" => Ok(Some(json!(tx.get(map, key).await?))),
            "has" => Ok(Some(json!(tx.get(map, key).await?.is_some()))),
            "add" => tx.add(map, key, step.number).map(|()| None),
            "set number" => tx.insert(map, key, &step.number).map(|()| None),
            _ => tx.remove(map, key).map(|()| None),
        }
    }

    fn in_map(&self, values: &mut BTreeMap<String, Value>) -> Result<Vec<Json>, Failure> {
        let (mut variables, mut results) = (Variables::default(), Vec::new());
        for step in &self.program.steps {
            let (_, key) = self.locate(&step.place);
            match (step.op.as_str(), &variables[step.of]) {
                ("get", _) => {
                    variables[step.to] = values.get(key).cloned();
                    results.push(json!(variables[step.to]));
                }
                ("set", Some(value)) => drop(values.insert(key.to_owned(), value.clone())),
                ("delete", _) => drop(values.remove(key)),
                ("pause", _) => _ = self.pause()?,
                _ => local(step, &mut variables),
            }
        }
        Ok(results)
    }

    /// Returns whether the closure is to hang.
    fn pause(&self) -> Result<bool, Failure> {
        println!("null");
        let order = receive::<String>().unwrap_or_default();
        match order.as_str() {
            "throw" => return Err(Failure::Thrown),
            "cancel" => _ = self.cancel.send_replace(Duration::ZERO),
            "cancel soon" => _ = self.cancel.send_replace(Duration::from_millis(30)),
            _ => {}
        }
        Ok(order == "hang" || order == "cancel")
    }
}

/// The result, and the first value.
async fn range<V: Serialize + 'static>(
    scan: Scan<String, V>,
    step: &Step,
) -> Result<(Json, Option<V>), MapError> {
    let Options { start, end, after, prefix, reverse, limit } = step.options.clone();
    let mut scan = scan.range(start..end.unwrap_or("~".to_owned())).prefix(prefix);
    if !after.is_empty() {
        scan = scan.after(after);
    }
    if reverse {
        scan = scan.reverse();
    }
    if let Some(limit) = limit {
        scan = scan.limit(limit);
    }
    Ok(match step.kind.as_str() {
        "keys" => (json!(scan.keys().try_collect::<Vec<_>>().await?), None),
        "count" => (json!(scan.count().await?), None),
        "delete" => (json!(scan.remove().await?), None),
        _ => {
            let items: Vec<_> = scan.iter().try_collect().await?;
            (json!(items), items.into_iter().next().map(|(_, value)| value))
        }
    })
}

fn local(step: &Step, variables: &mut Variables) {
    match (step.op.as_str(), step.field.as_str(), &mut variables[step.of]) {
        ("change", "items", Some(value)) => value.items.push(Part { n: step.number, size: 1 }),
        ("change", "part", Some(value)) => value.part.n += step.number,
        ("change", _, Some(value)) => value.n += step.number,
        ("copy", _, value) => variables[step.to] = value.clone(),
        ("new", ..) => {
            variables[step.to] = variables[step.to].take().filter(|_| step.if_absent).or(step.value.clone());
        }
        _ => {}
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoint = std::env::args().nth(1).ok_or("usage: conformance ENDPOINT")?;
    let log = || {
        HAS_WARNED.store(true, Ordering::Relaxed);
        std::io::stderr()
    };
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(log).init();
    let mut clients = BTreeMap::new();
    while let Some(program) = receive::<Program>() {
        let timeout = Duration::from_millis(program.timeout_ms);
        let client: Client = match clients.remove(&timeout) {
            Some(client) => client,
            None => {
                Client::builder([&endpoint], Security::Insecure)
                    .discover(false)
                    .timeout(timeout)
                    .connect()
                    .await?
            }
        };
        clients.insert(timeout, client.clone());
        let cancel = watch::Sender::new(Duration::ZERO);
        let (maps, numbers) =
            ([0, 1].map(|at| client.typed(&program.maps[at])), client.typed(&program.maps[2]));
        let run = Run { client, program, maps, numbers, cancel, woke: AtomicBool::new(false) };
        let mut response = run.call().await.map_or_else(
            |error| json!({ "error": error.name(), "message": error.to_string() }),
            |results| json!({ "results": results }),
        );
        (response["warned"], response["woke"]) =
            (json!(HAS_WARNED.swap(false, Ordering::Relaxed)), json!(run.woke.into_inner()));
        println!("{response}");
    }
    Ok(())
}
