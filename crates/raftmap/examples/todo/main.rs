//! A to-do list as a small website. Each copy of the program is a server of the cluster that keeps the items.
//!
//! ```text
//! export TODO_MEMBERS="1=127.0.0.11 2=127.0.0.12 3=127.0.0.13"
//! TODO_ID=1 TODO_LISTEN=127.0.0.1:8081 cargo run --example todo   # and the same with 2 and 3, in other terminals
//! ```
//!
//! Then open http://127.0.0.1:8081, add items, and kill copies meanwhile. An item that is shown as saved is never lost.
//! The data is in the folder `todo-ID`. On separate machines, set `RAFTMAP_CERTS` to the folder from `raftmap certs`.
//!
//! Without `TODO_ID`, the program is a client of the cluster at `RAFTMAP_ENDPOINTS`. The website's code is the same.

mod app;

use std::env::var;
use std::error::Error;

use raftmap::Node;
use raftmap::client::Client;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind(var("TODO_LISTEN").as_deref().unwrap_or("127.0.0.1:8080")).await?;
    let serve = async |client: Client| {
        println!("the list is at http://{}", listener.local_addr()?);
        app::serve(listener, client.typed("todo")).await
    };
    let Ok(id) = var("TODO_ID") else { return Ok(serve(Client::from_env().await?).await?) };

    let members = var("TODO_MEMBERS").map_err(|_| "set TODO_MEMBERS, such as 1=host1,2=host2,3=host3")?;
    let node = Node::open(format!("todo-{id}"), id.parse()?, members);
    let node = match var("RAFTMAP_CERTS") {
        Ok(certs) => node.certs(certs).await?,
        Err(_) => node.insecure().await?,
    };
    tokio::select! {
        reason = node.failed() => Err(reason.into()),
        served = serve(node.client()) => Ok(served?),
    }
}
