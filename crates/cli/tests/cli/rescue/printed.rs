//! Provokes the messages that recommend a command, and runs that command. Rescues have their own tests.

use std::fs;

use super::shop::{Shop, advice, new_addresses, shell};
use crate::support::{run, wait_until};

#[test]
fn clients_are_told_commands_that_work() {
    let shop = Shop::start(1);
    shop.run("for n in $(seq 12); do raftmap put key $n --map map-$n; done; raftmap put key value").text();
    let follow = |line: &str, arguments: &str| {
        let command = advice(&shop.run(line).err, "raftmap ");
        shop.run(&format!("{command} {arguments}")).text()
    };
    assert_eq!(follow("raftmap cas key new --absent", "key"), "value");
    assert!(follow("raftmap top", "").contains(r#""leader":1"#));
    assert!(follow("raftmap count --map misspelt", "").contains("map-9"));
    assert!(follow("raftmap man nothing", "").contains("completions"));
    assert!(follow("echo 'port = 1' > file.toml; raftmap config check file.toml", "").contains("--members"));
    assert!(follow("raftmap export", "--out saved").contains("13 keys"));

    let error = shop.run("raftmap del key; raftmap import saved").failure(2);
    shop.run(&format!("{} saved --all --yes", advice(&error, "raftmap revert"))).text();
    assert_eq!(shop.run("raftmap get key").text(), "value");
    let restore = advice(&error, "raftmap restore");
    shop.run(&format!("{restore} saved --cluster new --data new --id 1 --member 1=host")).text();

    let status = shop.run("raftmap status").text();
    assert!(status.contains("cluster shop: ") && status.contains(" MiB on disk"), "{status}");
    wait_until("all keys are counted", || shop.run("raftmap status").text().contains(": 13 keys"));
}

#[test]
fn operators_are_told_commands_that_change_the_members_as_they_meant() {
    let shop = Shop::start(1);
    let follow = |line: &str, arguments: &str| {
        let ended = shop.run(line);
        assert_ne!(ended.code, Some(0), "{ended:?}");
        shop.run(&format!("{} {arguments}", advice(&ended.err, "raftmap member"))).text()
    };
    let [first, second] = [(); 2].map(|()| new_addresses());
    follow(&format!("raftmap member move 2={}", first.join(",")), "--no-wait");
    follow(&format!("raftmap member add 2={}", second.join(",")), "");
    let list = follow("raftmap member replace 9", "");
    assert!(list.contains("learner") && list.contains(&second[0]) && !list.contains(&first[0]), "{list}");

    // The address is that of a learner.
    let taken = format!("raftmap member add 3={} --no-wait", second.join(","));
    follow(&taken, "");
    shop.run(&taken).text();
}

#[test]
fn a_replacement_at_another_address_first_removes_the_earlier_successor() {
    let mut shop = Shop::start(3);
    shop.kill(3);
    shop.run("raftmap member replace 3 --no-wait").text();
    let elsewhere = format!("raftmap member replace 3 {} --no-wait", new_addresses().join(","));
    shop.run(&advice(&shop.run(&elsewhere).failure(1), "raftmap member")).text();
    shop.run(&elsewhere).text();
}

/// These faults take a full or a failing disk, and have their own tests. The console has no shell.
#[test]
fn the_commands_for_bad_disks_and_those_in_the_console_work() {
    let mut shop = Shop::start(1);
    let status = advice(include_str!("../../../../replica/src/failure.rs"), "raftmap status");
    assert!(shop.run(&status).text().contains("leader"));
    let add =
        advice(include_str!("../../../../node/src/front/own_api/console/page/cluster.js"), "raftmap member");
    shop.run(&format!("{add} 2={} --no-wait", new_addresses().join(","))).text();
    shop.kill(1);
    let check = advice(include_str!("../../../../node/src/runtime/failstop.rs"), "raftmap check");
    shop.run(&format!("{check} data-1")).text();
}

#[test]
fn a_server_without_certificates_names_the_way_to_a_backup() {
    let mut shop = Shop::start(1);
    shop.lose_disk(1);
    let [peer, client] = shop.machines[&1].clone();
    let serve = format!(
        "env -u RAFTMAP_CERTS raftmap serve --insecure --data data-1 --id 1 --members 1={peer},{client}"
    );
    let plain = |shop: &Shop, line: &str| {
        let mut command = shell(&shop.path(""), line);
        run(command.envs([
            ("RAFTMAP_ENDPOINTS", &*client),
            ("RAFTMAP_INSECURE", "true"),
            ("RAFTMAP_TIMEOUT_MS", "60000"),
        ]))
    };
    shop.spawn(1, &serve);
    shop.logged(1, "ready: accepting");
    let refusal = plain(&shop, "raftmap backup --out saved").failure(1);
    assert!(refusal.contains("--backup-dir") && !refusal.contains("--as"), "{refusal}");
    shop.kill(1);
    shop.spawn(1, &format!("{serve} --backup-dir backups"));
    plain(&shop, "raftmap put key value").text();
    wait_until("there is a backup", || plain(&shop, "raftmap check backups/*.backup").code == Some(0));
}

#[test]
fn the_messages_lead_from_nothing_to_two_servers_by_init() {
    let mut shop = Shop::start(1);
    shop.lose_disk(1);
    let own = format!("--data data-1 --id 1 --member 1={}", shop.machines[&1].join(","));
    let error = shop.run("raftmap serve --data data-1").failure(1);
    let serve = advice(&error, "raftmap serve");
    let error = shop.run(&format!("rm -r certs; unset RAFTMAP_CERTS; {serve} {own}")).failure(2);
    shop.run(&format!("{} --cluster shop --out certs --operator admin", advice(&error, "raftmap certs")))
        .text();
    shop.certify(1);
    let after =
        |text: &str, label: &str| text.lines().find_map(|line| line.strip_prefix(label)).unwrap().to_owned();
    let said = shop.run(&format!("raftmap init --cluster shop {own}")).text();
    shop.spawn(1, &after(&said, "next: "));
    shop.wait_for_voters(1);

    shop.machines.insert(2, new_addresses());
    shop.certify(2);
    let (contact, own) = (&shop.machines[&1][1], shop.machines[&2].join(","));
    let init = format!("raftmap init --join {contact} --cluster shop --data data-2 --id 2 --member 2={own}");
    let said = shop.run(&format!("{init} --certs certs")).text();
    shop.spawn(2, &after(&said, "next: "));
    shop.run(&after(&said, "then, as an operator: ").replace("OPERATOR", "admin")).text();
    shop.wait_for_voters(2);
}

#[test]
fn the_certificate_of_a_successor_is_created_where_the_key_of_the_ca_is() {
    let mut shop = Shop::start(3);
    fs::create_dir(shop.path("safe")).unwrap();
    shop.run("cp certs/ca.pem safe; mv certs/ca.key safe").text();
    shop.lose_disk(3);
    shop.serve(3);
    let said = shop.run("raftmap member replace 3 --no-wait").err;
    shop.run(&format!("{}; cp safe/node-4.* certs", advice(&said, "raftmap certs").replace("DIR", "safe")))
        .text();
    shop.logged(3, "ready: accepting");
    wait_until("server 3 is replaced", || !shop.run("raftmap member list").text().contains("learner"));
    shop.wait_for_voters(3);
}
