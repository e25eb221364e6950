//! Authentication and authorization: certificates, users, and the files that define them.

pub mod renewed;
pub mod tls;
pub mod users;
