//! `raftmap serve --members`, and the rescues of servers.

use std::fs;
use std::time::Duration;

use raftmap_node::tls::certs::Authority;
use raftmap_node::tls::identity::Role;
use raftmap_raft::NodeId;

use super::shop::{Shop, advice, killed_at, new_addresses};
use crate::support::wait_until;

const FILL: &str = r"seq 2000 | sed 's/.*/order-&\tpaid/' | raftmap import - > /dev/null; raftmap export";

#[test]
fn the_printed_command_replaces_a_lost_disk_and_the_command_of_the_server_stays() {
    let mut shop = Shop::start(3);
    let keys = shop.run(FILL).text();
    // The next ID is not the next unused one.
    shop.run("raftmap member add 4=unknown.invalid --no-wait && raftmap member remove 4").text();
    shop.lose_disk(3);
    shop.serve(3);
    let replace = advice(&shop.logged(3, "member replace"), "raftmap member");
    assert!(!shop.path("data-3").exists(), "the disk may only be unmounted");

    // The command is killed while it waits, before the server has its certificate.
    shop.kill(3);
    shop.run(&killed_at(&format!("{replace} 2> said"), "grep -qs Copy said"));
    let said = fs::read_to_string(shop.path("said")).unwrap();
    assert!(said.contains("Copy node-5.pem and node-5.key"), "{said}");
    shop.serve(3);
    assert_eq!(shop.run(&replace).text(), "server 5 is a voter and replaces server 3\n");
    assert!(shop.run(&replace).text().contains("nothing is left to do"));
    assert!(shop.run("raftmap member replace 2").failure(1).contains("server 2 is running"));
    shop.kill(3);
    shop.serve(3);
    shop.wait_for_voters(3);
    shop.kill(1);
    assert_eq!(shop.run("raftmap export").text(), keys);
}

#[test]
fn a_later_member_that_starts_alone_on_an_empty_disk_learns_of_its_cluster() {
    let mut shop = Shop::start(2);
    shop.machines.insert(3, new_addresses());
    shop.certify(3);
    shop.serve(3);
    shop.run(&advice(&shop.logged(3, "member add"), "raftmap member")).text();
    [1, 2].into_iter().for_each(|machine| shop.kill(machine));
    shop.lose_disk(3);
    shop.serve(3);
    shop.logged(3, "this server is new");
    [1, 2].into_iter().for_each(|machine| shop.serve(machine));
    assert_eq!(shop.exit_code(3), Some(5));
    shop.logged(3, "Start it again");
    shop.serve(3);
    let replace = advice(&shop.logged(3, "member replace"), "raftmap member");
    shop.run(&format!("{replace} --no-wait")).text();
    shop.logged(3, "ready: accepting");
}

#[test]
fn a_slow_server_is_not_taken_for_a_stopped_one() {
    let mut shop = Shop::start(3);
    shop.stall(2);
    assert!(shop.run("raftmap member replace 2 --no-wait").failure(1).contains("server 2 is running"));

    shop.lose_disk(3);
    [1, 2].into_iter().for_each(|machine| shop.stall(machine));
    shop.serve(3);
    let log = shop.logged(3, "member replace");
    assert!(!log.contains("initial member") && !shop.path("data-3").exists(), "{log}");
}

#[test]
fn the_address_of_a_member_that_is_down_is_not_taken_over() {
    let mut shop = Shop::start(3);
    wait_until("it has recorded its origin", || shop.path("data-2/origin").exists());
    [2, 3].into_iter().for_each(|machine| shop.kill(machine));
    let (two, three) = (shop.machines[&2].clone(), shop.machines[&3].clone());
    shop.machines.extend([(2, three), (3, two)]);
    [2, 3].into_iter().for_each(|id| shop.certify(id));
    shop.serve(2);
    shop.logged(2, "delete data-2/origin");
    shop.run("rm data-2/origin").text();
    shop.logged(2, "cannot publish new addresses");
    shop.serve(3);
    [2, 3].into_iter().for_each(|id| drop(shop.logged(id, "published new addresses")));
    shop.wait_for_voters(3);
}

#[test]
fn a_server_that_starts_alone_on_an_empty_disk_does_not_vote_and_is_then_replaced() {
    let mut shop = Shop::start(3);
    shop.run("raftmap put key value").text();
    [1, 2].into_iter().for_each(|machine| shop.kill(machine));
    shop.lose_disk(3);
    shop.serve(3);
    shop.logged(3, "this server is new");
    [1, 2].into_iter().for_each(|machine| shop.serve(machine));
    assert_eq!(shop.exit_code(3), Some(5));
    let replace = advice(&shop.logged(3, "member replace"), "raftmap member");
    shop.serve(3);
    shop.run(&format!("{replace} --no-wait")).text();
    shop.logged(3, "waiting for its certificate");
    shop.machines.insert(4, shop.machines[&3].clone());
    shop.certify(4);
    shop.wait_for_voters(3);
    assert_eq!(shop.run("raftmap get key").text().trim(), "value");
}

#[test]
fn a_new_machine_waits_for_the_printed_command_and_no_address_is_added_twice() {
    let mut shop = Shop::start(1);
    shop.machines.insert(2, new_addresses());
    shop.certify(2);
    shop.serve(2);
    shop.run(&advice(&shop.logged(2, "member add"), "raftmap member")).text();
    shop.wait_for_voters(2);

    let ([peer, client], contact) = (shop.machines[&2].clone(), &shop.machines[&1][1]);
    let refusal = shop.run(&format!("raftmap member add 3={peer},{client}")).failure(2);
    let replace = advice(&refusal, "raftmap member");
    shop.run("raftmap certs --cluster shop --out certs --server 3=localhost").text();
    let init = format!(
        "raftmap init --join {contact} --cluster shop --data new --id 3 --member 3={peer},{client} --certs certs"
    );
    assert!(shop.run(&init).text().contains(&format!("{replace} --as")), "{replace}");
    shop.run(&format!("{replace} --no-wait")).text();
}

#[test]
fn a_cluster_starts_again_at_new_addresses_and_keeps_them() {
    let mut shop = Shop::start(3);
    let keys = shop.run(FILL).text();
    for id in shop.ids() {
        shop.kill(id);
        shop.machines.insert(id, new_addresses());
        shop.certify(id);
    }
    // An interrupted attempt.
    shop.serve(1);
    shop.logged(1, "ready: accepting");
    shop.kill(1);
    shop.ids().into_iter().for_each(|id| shop.serve(id));
    shop.ids().into_iter().for_each(|id| drop(shop.logged(id, "published new addresses")));
    wait_until("all have the new addresses", || {
        let list = shop.run("raftmap member list").text();
        shop.machines.values().flatten().all(|address| list.contains(address))
    });
    shop.wait_for_voters(3);
    assert_eq!(shop.run("raftmap export").text(), keys);
}

#[test]
fn settings_that_do_not_fit_the_directory_or_the_certificates_are_refused() {
    let mut shop = Shop::start(1);
    shop.kill(1);
    shop.run("raftmap certs --cluster shop --out certs --server 2=b").text();
    for (flags, expected) in [
        ("--data data-1 --id 2", "belongs to server 1"),
        ("--data data-1 --cluster other", "another cluster"),
        ("--data new --members 1=a,2=b", "set --id"),
        ("--data new --members 1=a,2=a", "twice"),
        ("--data new --members 1=a --cluster other", "the certificate is for shop"),
    ] {
        let error = shop.run(&format!("raftmap serve {flags}")).failure(2);
        assert!(error.contains(expected) && !shop.path("new").exists(), "{flags}: {error}");
    }
    for (files, expected) in
        [("group-1", "no file `identity`"), ("init-unfinished state-0", "restore was interrupted")]
    {
        let line = format!(
            "rm -rf other; mkdir other; (cd other; touch {files}); raftmap serve --data other --members 1=a"
        );
        assert!(shop.run(&line).failure(1).contains(expected), "{files}");
    }
    // The certificate names the server and the cluster, and a file lists the members.
    let members = format!("members = [\"1={}\"]\ndata = \"new\"", shop.machines[&1].join(","));
    fs::write(shop.path("raftmap.toml"), members).unwrap();
    shop.spawn(1, "raftmap serve --config raftmap.toml");
    shop.wait_for_voters(1);
}

#[test]
fn the_printed_steps_rescue_the_last_survivor_although_they_are_killed() {
    let mut shop = Shop::start(3);
    let keys = shop.run(FILL).text();
    wait_until("the survivor has all keys", || {
        let count = shop.run(&format!("raftmap count --stale --endpoints {}", shop.machines[&3][1])).text();
        let status = shop.run("raftmap status --json");
        count == "2000\n" && status.code == Some(0) && status.json()["members"][2]["lag"] == 0
    });
    [1, 2].into_iter().for_each(|machine| shop.lose_disk(machine));
    shop.kill(3);
    let after =
        |text: &str, label: &str| text.lines().find_map(|line| line.strip_prefix(label)).unwrap().to_owned();
    let save = after(&shop.run("raftmap recover data-3").text(), "To save its data: ") + " --yes";
    shop.run(&killed_at(&save, "[ -e recovered.backup.partial ]"));
    // A late kill leaves the whole file, which is replaced only on request.
    let repeated = shop.run(&save);
    let is_late = repeated.err.contains("--force replaces it");
    let repeated = if is_late { shop.run(&format!("{save} --force")) } else { repeated };
    let restore = after(&repeated.text(), "next: ");
    shop.run(&killed_at(&restore, "[ -e data-3-restored/init-unfinished ]"));
    // A run that was too fast for the kill has nothing to repeat.
    let said =
        shop.run(&format!("[ ! -e data-3-restored/identity ] || rm -r data-3-restored; {restore}")).text();
    shop.run(&after(&said, "next, once for all servers: ")).text();
    shop.spawn(3, &after(&said, "then: "));
    shop.logged(3, "ready: accepting");
    assert_eq!(shop.run("raftmap export --certs certs-restored-*").text(), keys);
}

#[test]
fn a_new_cluster_gets_all_keys_from_a_backup_although_the_revert_is_killed() {
    let mut shop = Shop::start(1);
    let keys = shop.run(&FILL.replace("2000", "20000")).text();
    shop.run("raftmap put other map --map carts && raftmap backup --out saved").text();
    shop.lose_disk(1);
    shop.serve(1);
    shop.wait_for_voters(1);
    let revert = "raftmap revert saved --all-maps --yes";
    shop.run(&killed_at(revert, "raftmap get order-1"));
    shop.run(revert).text();
    assert!(shop.run("raftmap export").text() == keys, "the keys differ");
    assert_eq!(shop.run("raftmap get other --map carts").text(), "map");
}

#[test]
fn expired_certificates_are_replaced_although_the_first_attempt_stops_halfway() {
    let mut shop = Shop::start(3);
    let keys = shop.run(FILL).text();
    let authority = Authority::open(&shop.path("certs"), "shop".parse().unwrap()).unwrap();
    let (mut servers, brief) = (String::new(), shop.path("brief"));
    fs::create_dir(&brief).unwrap();
    for (id, addresses) in &shop.machines {
        let hosts = addresses.each_ref().map(|address| address.split(':').next().unwrap().to_owned());
        authority.issue_to(&brief, &Role::Node(NodeId(*id)), &hosts, Duration::from_secs(10)).unwrap();
        servers += &format!(" --server {id}={}", hosts.join(","));
    }
    shop.run("mv brief/* certs").text();
    wait_until("the certificates have expired", || {
        shop.run("RAFTMAP_TIMEOUT_MS=1000 raftmap count").err.contains("expired")
    });

    // A new CA, whose files reach only one server before that is killed.
    shop.run(&format!("raftmap certs --cluster shop --out fresh --operator admin{servers}")).text();
    shop.run("cp fresh/ca.pem fresh/node-1.* certs").text();
    shop.kill(1);
    shop.run("mv fresh/* certs").text();
    shop.serve(1);
    wait_until("all keys can be read", || shop.run("raftmap export").out == keys.as_bytes());
    shop.wait_for_voters(3);
}

#[test]
fn status_waits_for_a_slow_server_as_long_as_it_is_told_but_not_for_a_stopped_one() {
    let mut shop = Shop::start(3);
    shop.kill(3);
    shop.stall(2);
    let status = shop.run("timeout 60 raftmap status --json --timeout-ms 600000");
    let status: serde_json::Value = serde_json::from_slice(&status.out).unwrap();
    assert_eq!([0, 1, 2].map(|nth| status["members"][nth]["answers"] == true), [true, true, false]);
}
