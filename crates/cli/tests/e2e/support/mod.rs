//! Code that all end-to-end tests share.

pub(crate) mod dialing;
pub(crate) mod load;
pub(crate) mod segments;
#[path = "../../../../node/tests/embedded/wait.rs"]
mod wait;
pub(crate) mod world;

pub(crate) use load::Load;
pub(crate) use wait::{POLL, TEST_TIMEOUT, soon, until};
pub(crate) use world::World;
