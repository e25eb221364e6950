//! `import --from-etcd --take-over`. The source is the etcd port of another server, behind a proxy that keeps alarms.
//! The tests write to it only while no alarm is raised, as etcd would allow.

use raftmap_etcd_stubs::etcdserverpb::{AlarmMember, AlarmType};
use raftmap_state::versioned::REVISION_GAP;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::etcd::{assert_fields, import};
use crate::etcd_client::{EtcdClient, server_with_etcd_port};
use crate::etcd_proxy::{Call, EtcdProxy};
use crate::support::{Ended, OneServer, SERVER, wait_until};

struct Setup {
    _source_server: OneServer,
    source: EtcdClient,
    proxy: EtcdProxy,
    server: OneServer,
    target: EtcdClient,
}

impl Setup {
    /// The source has 100 keys, from `key-00` on.
    fn new() -> Self {
        let ((_source_server, source), (server, target)) =
            (server_with_etcd_port(&[]), server_with_etcd_port(&[]));
        source.put_many((0..100).map(|number| format!("key-{number:02}")));
        Self { _source_server, proxy: EtcdProxy::before(&source.address), source, server, target }
    }

    fn take_over(&self, arguments: &[&str], before: impl FnMut(Call, Pid)) -> Ended {
        self.proxy.run(import(&self.server, &self.proxy.address).arg("--take-over").args(arguments), before)
    }

    /// Takes over, and calls `act` once, before the first call that meets the condition.
    fn take_over_with(&self, condition: impl Fn(&Call) -> bool, act: impl FnOnce(Pid)) -> Ended {
        let mut act = Some(act);
        let ended = self.take_over(&[], |call, pid| {
            if let Some(act) = act.take_if(|_| condition(&call)) {
                act(pid);
            }
        });
        assert!(act.is_none(), "there was no such call: {ended:?}");
        ended
    }

    #[track_caller]
    fn assert_taken_over(&self) {
        assert!(self.proxy.has_alarm(), "the source is writable");
        let (source, target) = (self.source.all(), EtcdClient::connect(&self.target.address).all());
        assert!(target.kvs == source.kvs, "the keys differ");
        assert!(target.header.revision > source.header.revision + REVISION_GAP);
    }
}

fn is_later_page(call: &Call) -> bool {
    matches!(call, Call::Page(start) if start[..] > b"key-10"[..])
}

#[test]
fn every_change_before_the_alarm_is_taken_over() {
    let setup = Setup::new();
    let source = &setup.source;
    source.grant(1, 900);
    source.put("of-a-revoked-lease", "", 1);
    let mut step = 0;
    let ended = setup.take_over(&["--json"], |call, _| {
        if call == Call::RaiseAlarm {
            source.revoke(1);
            source.grant(2, 120);
            source.grant(3, 3600);
            source.put("last", vec![7; 1 << 20], 2);
            source.delete("key-50");
            source.put("key-50", "created again", 0);
            source.delete("key-51");
        } else if matches!(call, Call::Page(_)) {
            // Keys on both sides of the page.
            for key in [step, 99 - step] {
                source.put(format!("key-{key:02}"), format!("step {step}"), 0);
                source.put(format!("key-{key:02}-new"), "", 0);
            }
            source.delete(format!("key-{:02}", step + 20));
            step += 1;
        }
    });
    assert_eq!(ended.err, "");
    setup.assert_taken_over();
    let (result, all) = (ended.json(), source.all());
    let expected = json!({ "keys": all.count, "leases": 2, "source_revision": all.header.revision });
    assert_fields(&result, &expected);
    assert!(result["read_only_seconds"].as_f64().unwrap() < result["seconds"].as_f64().unwrap());
    assert_eq!([2, 3].map(|lease| setup.target.granted_ttl(lease)), [120, 3600]);
    wait_until("the revoked lease ends", || setup.target.granted_ttl(1) == 0);
    assert_eq!(json!(setup.target.put("next", "", 0) - 1), result["revision"]);
}

#[test]
fn unchanged_keys_are_not_read_while_the_source_is_read_only() {
    let setup = Setup::new();
    let mut calls = Vec::new();
    let ended = setup.take_over(&[], |call, _| calls.extend(setup.proxy.has_alarm().then_some(call)));
    assert!(calls.len() < 10 && calls.iter().all(|call| *call == Call::Other), "{calls:?}");
    let text = ended.text();
    for part in ["took over 100 keys and 0 leases", "has been read-only for", "etcdctl alarm disarm"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_compaction_and_broken_connections_do_not_restart_the_copy() {
    let setup = Setup::new();
    let (mut first_pages, mut later_pages) = (0, 0);
    let ended = setup.take_over(&[], |call, _| {
        first_pages += usize::from(call == Call::Page("\0".into()));
        if is_later_page(&call) {
            let revision = setup.source.put("key-00", format!("page {later_pages}"), 0);
            later_pages += 1;
            match later_pages {
                1 => setup.source.compact(revision),
                3 => setup.proxy.cut(),
                _ => {}
            }
        }
    });
    assert_eq!((ended.err.as_str(), first_pages), ("", 2), "one copy, and one comparison");
    setup.assert_taken_over();
}

#[test]
fn changes_that_the_watch_has_lost_are_found() {
    let setup = Setup::new();
    let ended = setup.take_over_with(
        |call| *call == Call::RaiseAlarm,
        |_| {
            setup.source.delete("key-00");
            setup.source.delete("key-99");
            setup.source.compact(setup.source.put("key-01", "changed", 0));
        },
    );
    assert!(ended.code == Some(0) && ended.err.contains("comparing all keys again"), "{ended:?}");
    setup.assert_taken_over();
}

#[test]
fn a_restart_of_the_server_is_survived() {
    let mut setup = Setup::new();
    let mut command = import(&setup.server, &setup.proxy.address);
    let mut has_restarted = false;
    let ended = setup.proxy.run(command.arg("--take-over"), |call, _| {
        if is_later_page(&call) && !std::mem::replace(&mut has_restarted, true) {
            setup.server.cluster.kill(SERVER).unwrap();
            setup.server.cluster.spawn(SERVER, |_| {}).unwrap();
        }
    });
    assert!(has_restarted && ended.code == Some(0), "{ended:?}");
    setup.assert_taken_over();
}

#[test]
fn an_interruption_makes_the_source_writable_and_a_repeat_continues() {
    let setup = Setup::new();
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let interrupt = |pid| kill_process(pid, signal).unwrap();
        let error = setup.take_over_with(|call| *call == Call::RaiseAlarm, interrupt).failure(130);
        assert!(error.contains("etcd is writable again") && !setup.proxy.has_alarm(), "{error}");
    }
    setup.source.delete("key-00");
    setup.source.put("key-01", "changed", 0);
    setup.source.put("new", "", 0);
    setup.take_over(&[], |_, _| {}).text();
    setup.assert_taken_over();
}

#[test]
fn a_repeat_finishes_a_killed_run_and_never_makes_the_source_writable() {
    let setup = Setup::new();
    setup.take_over_with(|_| setup.proxy.has_alarm(), |pid| kill_process(pid, Signal::KILL).unwrap());
    let text = setup.take_over(&[], |_, _| {}).text();
    assert!(text.contains("read-only since an earlier take-over"), "{text}");
    setup.assert_taken_over();

    setup.target.put("key-00", "of a client", 0);
    let error = setup.take_over(&[], |_, _| {}).failure(1);
    assert!(error.contains("do not empty the map") && setup.proxy.has_alarm(), "{error}");
}

#[test]
fn a_take_over_of_another_etcd_is_refused_and_keeps_the_keys_of_the_first() {
    let (setup, (_other_server, other)) = (Setup::new(), server_with_etcd_port(&[]));
    setup.take_over(&[], |_, _| {}).text();
    let proxy = EtcdProxy::before(&other.address);
    let error = proxy.run(import(&setup.server, &proxy.address).arg("--take-over"), |_, _| {}).failure(1);
    assert!(error.contains("the map etcd is in use") && !proxy.has_alarm(), "{error}");
    setup.assert_taken_over();
}

#[test]
fn a_write_to_the_map_fails_the_take_over() {
    let setup = Setup::new();
    let write = |_| {
        setup.target.put("too-early", "", 0);
    };
    let error = setup.take_over_with(|call| *call == Call::RaiseAlarm, write).failure(3);
    assert!(error.contains("has changed during the import") && !setup.proxy.has_alarm(), "{error}");
}

#[test]
fn the_comparison_finds_a_difference() {
    let setup = Setup::new();
    let mut first_pages = 0;
    let ended = setup.take_over(&[], |call, _| {
        first_pages += usize::from(call == Call::Page("\0".into()));
        if first_pages == 2 {
            setup.target.delete("key-42");
        }
    });
    let error = ended.failure(3);
    assert!(error.contains(r#""key-42" differs"#) && error.contains("has not changed etcd"), "{error}");
}

#[test]
fn a_source_that_is_disarmed_early_or_is_corrupt_is_not_taken_over() {
    let setup = Setup::new();
    let ended = setup.take_over_with(|_| setup.proxy.has_alarm(), |_| setup.proxy.set_alarms(Vec::new()));
    assert!(ended.failure(3).contains("has not stayed read-only"));

    setup.proxy.set_alarms(vec![AlarmMember { member_id: 0xab, alarm: AlarmType::CORRUPT.into() }]);
    let error = setup.take_over(&[], |_, _| {}).failure(1);
    assert!(error.contains("member ab is corrupt") && setup.proxy.has_alarm(), "{error}");
}
