//! A cluster has grown from one server, whose command still lists only itself.

use super::shop::{Shop, advice, new_addresses};

/// Also returns the command of the first server.
fn grown() -> (Shop, String) {
    let mut shop = Shop::start(1);
    let alone = shop.serve_line(1);
    shop.run("raftmap put order paid").text();
    for id in [2, 3] {
        shop.machines.insert(id, new_addresses());
        shop.certify(id);
        shop.serve(id);
        shop.run(&advice(&shop.logged(id, "member add"), "raftmap member")).text();
    }
    (shop, alone)
}

/// Starts the first server, and returns its log once it has exited.
fn refusal(shop: &mut Shop, line: &str) -> String {
    shop.spawn(1, line);
    assert_eq!(shop.exit_code(1), Some(1));
    shop.logged(1, "cannot start")
}

#[test]
fn after_a_lost_disk_it_never_serves_and_its_advice_leads_back() {
    let (mut shop, alone) = grown();
    shop.kill(1);
    shop.spawn(1, &alone);
    shop.wait_for_voters(3);

    shop.lose_disk(1);
    let log = refusal(&mut shop, &alone);
    assert!(log.contains("of a running cluster expects a member at this address"), "{log}");
    assert!(!log.contains("accepting requests"), "{log}");
    [2, 3].into_iter().for_each(|machine| shop.kill(machine));
    assert!(refusal(&mut shop, &alone).contains("must not be used any more"), "nobody tells it again");

    [2, 3].into_iter().for_each(|machine| shop.serve(machine));
    shop.run("rm -r data-1/*").text();
    shop.serve(1);
    shop.run(&advice(&shop.logged(1, "member replace"), "raftmap member")).text();
    shop.wait_for_voters(3);
    assert_eq!(shop.run("raftmap get order").text().trim(), "paid");

    // The others now expect its successor at that address.
    shop.lose_disk(1);
    assert!(refusal(&mut shop, &alone).contains("expects a member at this address"));
}

/// Nobody can tell it at its first start. By then it has more entries than the others.
#[test]
fn if_the_others_return_later_it_stops_for_good_and_its_writes_can_be_saved() {
    let (mut shop, alone) = grown();
    [2, 3].into_iter().for_each(|machine| shop.kill(machine));
    shop.lose_disk(1);
    shop.spawn(1, &alone);
    let at_first = format!("--endpoints {}", shop.machines[&1][1]);
    shop.run(&format!("seq -f 'put %g late' 100 | raftmap shell {at_first}")).text();

    shop.serve(2);
    assert_eq!(shop.exit_code(1), Some(5));
    shop.kill(2);
    assert!(refusal(&mut shop, &alone).contains("must not be used any more"));
    shop.run("raftmap recover data-1 --out late.backup --yes").text();
    assert_eq!(shop.run("raftmap check late.backup --json").json()["keys"], 100);
}
