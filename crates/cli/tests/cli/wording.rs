//! What commands print for people: plain words, with correct singular and plural.

use crate::support::{raftmap, run};

#[test]
fn one_member_is_not_called_members() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut init = raftmap();
    init.args(["init", "--cluster", "c", "--id", "1", "--member", "1=h:1,h:2", "--data"]);
    let printed = run(init.arg(&data)).text();
    assert!(printed.contains("server 1 of cluster c, 1 member\n"), "{printed}");

    let printed = run(raftmap().arg("check").arg(&data)).text();
    assert!(printed.contains("identity       ok "), "{printed}");
    assert!(printed.contains(", 1 initial member\n"), "{printed}");
    assert!(!printed.contains("whole") && !printed.contains("1 segments"), "{printed}");
    // Scripts compare the words in JSON.
    let report = run(raftmap().args(["check", "--json"]).arg(&data)).json();
    assert_eq!((&report["whole"], &report["parts"][0]["finding"]), (&true.into(), &"whole".into()));
}
