//! What a test does to get a server of its own. It needs the program `raftmap` on `PATH`.
//!
//! ```text
//! cargo run --example tested
//! ```

use std::error::Error;

use raftmap_client::Map;
use raftmap_client::testing::TestServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start().await?;
    let stock: Map<String, u32> = server.client().typed("stock");
    assert_eq!(stock.get("apples").await?, None);
    println!("this server is empty");
    Ok(())
}
