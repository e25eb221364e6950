//! Rescues that differ a little from the manual's example.

use super::shop::{Shop, advice, new_addresses};

#[test]
fn a_new_volume_counts_as_empty_and_keeps_its_lost_and_found() {
    let mut shop = Shop::start(1);
    shop.lose_disk(1);
    shop.run(
        "mkdir -p {data-1,other}/lost+found; raftmap init --cluster shop --data other --id 1 --member 1=host",
    )
    .text();
    for interruption in ["true", "mv data-1/identity data-1/init-unfinished; rm -r data-1/state*"] {
        shop.run(interruption).text();
        shop.serve(1);
        shop.wait_for_voters(1);
        shop.kill(1);
        assert!(shop.path("data-1/lost+found").is_dir());
    }
}

#[test]
fn a_replacement_at_another_address_keeps_the_command_of_its_predecessor_even_twice() {
    let mut shop = Shop::start(3);
    shop.run("mkdir own; cp certs/ca.pem certs/node-3.* own").text();
    let serve = shop.serve_line(3).replace("--certs certs", "--certs own");
    let elsewhere = new_addresses().join(",");
    for (lost, address) in [(3, &*elsewhere), (4, "")] {
        shop.lose_disk(3);
        shop.spawn(3, &serve);
        let replace = advice(&shop.logged(3, "member replace"), "raftmap member");
        assert_eq!(replace, format!("raftmap member replace {lost}"));
        shop.run(&format!("{replace} {address} --no-wait")).text();
        if lost == 3 {
            shop.logged(3, "If this machine is the new server 4, start it with --id 4");
            assert!(shop.run(&replace).err.contains("server 4 is about to replace server 3"));
        }
        shop.run(&format!("cp certs/node-{}.* own", lost + 1)).text();
        shop.wait_for_voters(3);
    }
    shop.kill(3);
    shop.spawn(3, &serve);
    shop.wait_for_voters(3);
}

#[test]
fn without_a_majority_the_advice_is_its_rescue() {
    let mut shop = Shop::start(3);
    [2, 3].into_iter().for_each(|id| shop.lose_disk(id));
    shop.serve(3);
    let log = shop.logged(3, "A lost majority");
    assert!(!log.lines().last().unwrap().contains("member replace"), "{log}");
    for line in ["raftmap status", "raftmap member replace 3 --timeout-ms 3000"] {
        let ended = shop.run(line);
        assert!(ended.err.contains("A lost majority"), "{ended:?}");
    }
}
