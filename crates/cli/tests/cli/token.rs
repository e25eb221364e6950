//! Tokens and users: how commands create, check and list them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::{OneServer, raftmap, run, write};

#[test]
fn a_token_goes_to_its_holder_and_its_hash_to_the_server() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("till.token");
    let printed = run(raftmap().args(["token", "till", "--json", "--out"]).arg(&out)).json();
    assert!(printed.get("token").is_none(), "{printed}");
    assert_eq!(fs::metadata(&out).unwrap().permissions().mode() & 0o777, 0o600);
    let again = run(raftmap().args(["token", "till", "--out"]).arg(&out)).failure(1);
    assert!(again.contains("till.token"), "an existing file must not be overwritten: {again}");

    let users = format!(
        "[roles.all]\nread=[\"\"]\nwrite=[\"\"]\n[users.client]\nroles=[]\n[users.till]\nroles=[\"all\"]\ntokens=[{}]",
        printed["hash"]
    );
    let users = write(folder.path(), "users.toml", users);
    let arguments = ["--client-auth", "optional", "--users", users.to_str().unwrap()];
    let server = OneServer::start_with(&arguments);
    let as_till = |line: &str| {
        let mut command = server.command(line.split(' '));
        command.env("RAFTMAP_TOKEN_FILE", &out);
        command
    };
    run(&mut as_till("put greeting hello")).text();
    assert_eq!(run(&mut as_till("get greeting")).text(), "hello");
    // Without the token, the command uses the certificate, whose user has no permissions.
    let error = server.run("get greeting").failure(1);
    assert!(error.contains("cannot read") && error.contains("DENIED"), "{error}");

    let other = run(raftmap().args(["token", "till"])).text();
    let other = other.lines().next().unwrap();
    let error =
        run(as_till("get greeting").env_remove("RAFTMAP_TOKEN_FILE").env("RAFTMAP_TOKEN", other)).failure(1);
    assert!(error.contains("the token of till is invalid") && !error.contains(other), "{error}");
}

#[test]
fn invalid_and_unused_tokens_are_reported_without_printing_them() {
    let folder = tempfile::tempdir().unwrap();
    let ca = write(folder.path(), "ca.pem", "");
    let get = |variable: &str, value: &str, option: &str| {
        let mut command = raftmap();
        command.args(["get", "k", "--endpoints", "127.0.0.1:1"]).args(option.split(' ')).arg(&ca);
        run(command.env(variable, value)).failure(2)
    };
    let error = get("RAFTMAP_TOKEN", "secret-1", "--ca");
    assert!(error.contains("RAFTMAP_TOKEN: a token has the form") && !error.contains("secret-1"), "{error}");
    let token = run(raftmap().args(["token", "ann"])).text();
    let error = get("RAFTMAP_TOKEN", token.lines().next().unwrap(), "--insecure --ca");
    assert!(error.contains("would be sent unencrypted"), "{error}");
    let error = run(raftmap().args(["token", "a b"])).failure(2);
    assert!(error.contains("is not a valid name"), "{error}");
}

#[test]
fn credentials_on_the_command_line_override_the_environment() {
    let server = OneServer::start();
    let with = |line: &str| {
        let mut command = server.command(line.split(' '));
        command.envs([("RAFTMAP_CERT", "/none/other.pem"), ("RAFTMAP_KEY", "/none/other.key")]);
        command
    };
    let error = run(&mut with("count")).failure(1);
    assert!(error.contains("cannot read /none/other.pem"), "{error}");
    assert_eq!(run(with("count --as client").env("RAFTMAP_INSECURE", "true")).text().trim_end(), "0");
}

/// The output of `config check` for a server without TLS and with these users.
fn config_check(folder: &Path, users: &str) -> String {
    let users = write(folder, "users.toml", users);
    let settings = format!("data = {:?}\ninsecure = true\nusers = {users:?}\n", folder.join("none"));
    run(raftmap().args(["config", "check"]).arg(write(folder, "raftmap.toml", settings))).text()
}

#[test]
fn the_suggested_users_file_is_valid_for_any_name() {
    let folder = tempfile::tempdir().unwrap();
    let printed = run(raftmap().args(["token", "import.1"])).text();
    let (_, printed) = printed.split_once("Add to ").unwrap();
    let (table, tokens) = printed.split_once(" in the users file: ").unwrap();
    let report = config_check(folder.path(), &format!("{table}\nroles = []\n{tokens}"));
    assert!(report.contains("users.toml: 1 user; fingerprint "), "{report}");
}

#[test]
fn likely_mistakes_in_a_users_file_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let report = config_check(folder.path(), "");
    assert!(report.contains("warning: ") && report.contains("the users file has no users"), "{report}");
    let report = config_check(folder.path(), "[roles.r]\nread = [\"a/*\"]\n[users.ann]\nroles = [\"r\"]");
    assert!(report.contains("read \"a/*\" in role r"), "{report}");
}

#[test]
fn invalid_users_prevent_the_start_and_are_reported_by_config_check() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let init = "init --cluster c --id 1 --member 1=127.0.0.1:1,127.0.0.1:2 --data";
    run(raftmap().args(init.split(' ')).arg(path("data"))).text();
    let users = write(folder.path(), "users.toml", "[users.ann]\nroles = [\"shop\"]");
    let settings = format!("data = {:?}\ninsecure = true\nusers = {users:?}\n", path("data"));
    let file = write(folder.path(), "raftmap.toml", settings);
    let error = run(raftmap().args(["config", "check"]).arg(&file)).failure(1);
    assert!(error.contains("users.toml: line 1: user ann has the role shop"), "{error}");
    let error = run(raftmap().args(["serve", "--config"]).arg(&file)).failure(1);
    assert!(error.contains("there is no [roles.shop]"), "{error}");
    let error =
        run(raftmap().args(["serve", "--client-auth", "optional", "--data"]).arg(path("data"))).failure(2);
    assert!(error.contains("requires --users"), "{error}");
}
