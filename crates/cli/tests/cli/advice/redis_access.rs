//! Errors lead a user to `redis://:password@host`.

use std::fs;

use raftmap_node::free_loopback_addresses;

use super::server::{Kind, Server};
use crate::support::{raftmap, redis_set, run, wait_until};

#[test]
fn errors_lead_from_tls_to_plain_text_with_a_password_that_can_be_changed() {
    let port = free_loopback_addresses(1).unwrap()[0].port();
    let [mut server] = Server::cluster(Kind::Serve, "--certs=certs --redis-plaintext");
    server.unset("--insecure");
    run(raftmap().args(["certs", "--cluster=c", "--server=1=127.0.0.1", "--out"]).arg(server.path("certs")))
        .text();
    assert!(server.start_error(2).contains("requires --redis-listen"));
    server.set(&format!("--redis-listen=0.0.0.0:{port}"));
    assert!(server.start_error(2).contains("--redis-password-file"));
    server.unset("--redis-plaintext");
    server.restart();

    let set = |user| redis_set(&format!("redis://{user}127.0.0.1:{port}"));
    let advice = set("").unwrap_err().to_string();
    server.logged("the client sent plain text");
    fs::write(server.path("password"), "first\r\n").unwrap();
    server.follow("--redis-plaintext --redis-password-file=password", &advice);
    set(":first@").unwrap();
    assert!(set("").is_err() && set(":second@").is_err());

    fs::write(server.path("password"), "second").unwrap();
    wait_until("the new password is loaded", || set(":second@").is_ok());
    assert!(set(":first@").is_err());
}

#[test]
fn a_password_variable_takes_effect_or_is_reported_and_is_never_shown() {
    const VARIABLE: &str = "RAFTMAP_REDIS_PASSWORD";
    for kind in [Kind::Serve, Kind::Etcd] {
        let [mut server] = Server::cluster(kind, "");
        assert!(!run(server.command().arg("--help").env(VARIABLE, "hunter2")).text().contains("hunter2"));
        let mut command = server.command();
        command.env(VARIABLE, "hunter2");
        server.spawn(command);
        server.logged("RAFTMAP_REDIS_PASSWORD has no effect");
        assert!(!server.log().contains("hunter2"));
    }
    let [server] = Server::cluster(Kind::Serve, "--redis-listen=127.0.0.1:0");
    assert!(run(server.command().env(VARIABLE, "")).failure(2).contains("is empty"));
    let both = run(server.command().arg("--redis-password-file=password").env(VARIABLE, "hunter2"));
    assert!(both.failure(2).contains("remove one"));
}
