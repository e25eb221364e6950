//! Links between all Redis ports, by which each server knows the subscribers, clients, scripts and cursors of the others.
//!
//! Each server opens a link to every other one. It sends its numbers of subscribers, then each change of them, and its
//! clients' `CLIENT LIST` and `CLIENT KILL`. The other server answers each request, in order, and forgets the numbers
//! when the link ends. Published messages never depend on these links.
//!
//! | module | task |
//! |---|---|
//! | `servers` | the other servers, and requests to all of them |
//! | `scripts`, `copies` | the requests for `EVALSHA` and `SCRIPT`, and for `WAIT` |
//! | `dialing`, `outgoing` | the end that sends requests |
//! | `answering` | the other end |
//! | `messages` | the encodings |

mod answering;
mod copies;
mod dialing;
mod messages;
mod outgoing;
mod scripts;
mod servers;

pub(crate) use self::answering::answer;
pub(crate) use self::dialing::link_servers;
pub(super) use self::messages::fuzz;
pub(crate) use self::messages::hello_of;
pub(crate) use self::outgoing::Answers;
pub(crate) use self::servers::Mesh;
