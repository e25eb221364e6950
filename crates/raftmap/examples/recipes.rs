//! The recipes of `docs/recipes.md`, each used by several tasks at once. Run it in the folder that has `certs`, as `client.rs`:
//!
//! ```text
//! cargo run --example recipes
//! ```

use std::fs;

use futures::future::try_join_all;
use raftmap_client::{Client, Entry, Error, Expected, Map, Operation, Tls};

/// The value as a number; 0 if the key does not exist.
fn number(entry: &Option<Entry>) -> i64 {
    let text = entry.as_ref().map(|entry| String::from_utf8_lossy(&entry.value));
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Adds to the counter and returns the sum.
async fn add(client: &Client, amount: i64) -> Result<i64, Error> {
    let added = client.txn().then(Operation::add("visits", amount)).await?;
    Ok(number(&added.results[0].entry))
}

/// Appends an item to the queue and returns its number.
async fn push(client: &Client, item: String) -> Result<i64, Error> {
    // An addition has no condition, so producers do not make each other fail.
    let counted = client.txn().then(Operation::add("mail.last", 1)).await?;
    let next = number(&counted.results[0].entry);
    client.put(format!("mail/{next:012}"), item).await?;
    Ok(next)
}

/// How many items a consumer chooses from. If all wanted the first one, all but one would fail.
const WINDOW: u32 = 128;

/// Each task that takes items has its own consumer.
#[derive(Default)]
struct Consumer {
    /// The first items of the queue at the last scan, without those that this consumer has taken.
    candidates: Vec<Entry>,
    /// How often another consumer finished an item first.
    failed_commits: usize,
}

impl Consumer {
    /// Processes an item, and removes it. Returns the item. Waits for one if the queue is empty.
    async fn work(&mut self, client: &Client) -> Result<Entry, Error> {
        loop {
            if self.candidates.is_empty() {
                self.candidates = first_items(client).await?;
            }
            // Take items in queue order until a commit fails, which shows that there are other consumers. From then on,
            // pick at random.
            let at = if self.failed_commits == 0 { 0 } else { fastrand::usize(..self.candidates.len()) };
            let item = self.candidates.remove(at);
            // The item stays in the queue until its result is stored.
            let result = process(&item.value);
            let done = client
                .txn()
                .when(item.key.clone(), Expected::Revision(item.revision))
                .then(Operation::put([&b"sent/"[..], &item.key].concat(), result))
                .then(Operation::delete(item.key.clone()))
                .await?;
            if done.succeeded {
                return Ok(item);
            }
            // Other candidates are probably gone, too.
            self.candidates.clear();
            self.failed_commits += 1;
        }
    }
}

/// Stands for the work that an item needs.
fn process(item: &[u8]) -> Vec<u8> {
    item.to_ascii_uppercase()
}

/// Returns the first items of the queue. Waits until there is one.
async fn first_items(client: &Client) -> Result<Vec<Entry>, Error> {
    loop {
        let scan = client.scan().prefix("mail/").limit(WINDOW);
        let page = scan.await?.next_page().await?.unwrap_or_default();
        if !page.entries.is_empty() {
            return Ok(page.entries);
        }
        client.watch().prefix("mail/").after(page.revision).await?.next_changes().await?;
    }
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome {
    let tls = Tls::new(fs::read("certs/ca.pem")?, fs::read("certs/app.pem")?, fs::read("certs/app.key")?);
    let client = Client::connect(std::env::var("RAFTMAP_ENDPOINTS")?.split(','), tls).await?;
    count(&client).await?;
    queue_with_one_consumer(&client).await?;
    queue_with_many_consumers(&client).await?;
    share_printer(&client).await?;
    configure(&client).await
}

async fn count(client: &Client) -> Outcome {
    let mut sums = try_join_all((0..25).map(|_| add(client, 2))).await?;
    sums.sort_unstable();
    assert_eq!(sums, (1..=25).map(|count| 2 * count).collect::<Vec<_>>());
    println!("counter: 25 additions of 2 make {}", sums[24]);
    Ok(())
}

async fn queue_with_one_consumer(client: &Client) -> Outcome {
    let mut consumer = Consumer::default();
    // The consumer starts on an empty queue.
    let (first, _) = tokio::try_join!(consumer.work(client), push(client, "first".to_owned()))?;
    assert_eq!(first.value, "first");
    for item in 0..10 {
        push(client, item.to_string()).await?;
    }
    for item in 0..10 {
        assert_eq!(consumer.work(client).await?.value, item.to_string());
    }
    println!("queue: one consumer receives the items in order");
    Ok(())
}

async fn queue_with_many_consumers(client: &Client) -> Outcome {
    const CONSUMERS: usize = 16;
    const ITEMS: usize = 32 * CONSUMERS;
    try_join_all((0..ITEMS).map(|item| push(client, item.to_string()))).await?;
    let consumers = (0..CONSUMERS).map(|_| async move {
        let (mut consumer, mut items) = (Consumer::default(), Vec::new());
        for _ in 0..ITEMS / CONSUMERS {
            items.push(number(&Some(consumer.work(client).await?)));
        }
        Ok::<_, Error>((items, consumer.failed_commits))
    });
    let (items, failed_commits): (Vec<_>, Vec<_>) = try_join_all(consumers).await?.into_iter().unzip();
    let mut items = items.concat();
    items.sort_unstable();
    assert_eq!(items, (0..).take(ITEMS).collect::<Vec<i64>>(), "each item is finished once");
    // Each failed commit costs a write. Their number shows contention on a machine of any speed.
    let failed_commits: usize = failed_commits.into_iter().sum();
    assert!(failed_commits < ITEMS, "{failed_commits} commits failed for {ITEMS} items");
    println!("queue: {CONSUMERS} consumers store one result for each of {ITEMS} items");
    Ok(())
}

async fn share_printer(client: &Client) -> Outcome {
    // Waits until the lock is free.
    let lock = client.lock("lock/printer").acquire().await?;
    // Written only while we have the lock.
    let written = lock.txn().then(Operation::put("page", "1")).await?;
    assert!(written.succeeded);
    let token = lock.token();
    assert!(client.lock("lock/printer").try_acquire().await?.is_none());
    let (released, next) = tokio::join!(lock.release(), client.lock("lock/printer").acquire());
    released?;
    assert!(next?.token() > token);
    println!("lock: one owner at a time, each with a higher token");
    Ok(())
}

async fn configure(client: &Client) -> Outcome {
    let settings: Map<String, String> = client.typed("config");
    let [red, blue] = ["red", "blue"].map(str::to_owned);
    settings.insert("color", &red).await?;
    // All entries of this map, in memory.
    let mut config = settings.mirror().await?;
    tokio::try_join!(config.changed(), settings.insert("color", &blue))?;
    let color = config.get("color")?.ok_or("the key is missing")?;
    println!("configuration: the color is {color}");
    Ok(())
}
