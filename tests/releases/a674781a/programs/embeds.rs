//! Opens three nodes from a list of members, and uses typed maps through their clients.

use std::error::Error;
use std::time::Duration;

use raftmap::{Map, Node};
use raftmap_client::typed::Event;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let members = "1=127.0.30.1, 2=127.0.30.2, 3=127.0.30.3";
    let open = |id| Node::open(folder.path().join(format!("node-{id}")), id, members).insecure();
    let nodes = <[Node; 3]>::from(tokio::try_join!(open(1), open(2), open(3))?);

    let stock: Map<String, u32> = nodes[0].client().typed("stock");
    stock.insert("apples", &3).await?;
    stock.update("apples", |count| count.unwrap_or(0) + 1).await?;
    stock
        .transact(["apples", "juice"], |stock| {
            *stock.get_mut("apples").ok_or("no apples")? -= 3;
            stock.insert("juice".into(), 1);
            Ok::<_, Box<dyn Error>>(())
        })
        .await?;
    assert_eq!(stock.iter().try_next().await?, Some(("apples".to_owned(), 1)));

    let orders = |node: &Node| -> Map<u64, String> { node.client().typed("orders") };
    let mut events = orders(&nodes[1]).watch().await?;
    orders(&nodes[2]).insert_with_ttl(7, &"paid".to_owned(), Duration::from_secs(600)).await?;
    while !matches!(events.try_next().await?.ok_or("the watch has ended")?, Event::Inserted(7, _)) {}
    drop(events);
    for node in &nodes {
        println!("a node reads {:?}", orders(node).get(7).await?.ok_or("the order is missing")?);
    }

    for node in nodes {
        node.shut_down(Duration::from_secs(5)).await;
    }
    Ok(())
}
