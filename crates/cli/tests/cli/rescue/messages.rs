//! The list of all messages that name a command, each with the test that runs this command.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::advice::files_below;

/// The text does not recommend a command.
const NAMED: &str = "";

const CLIENTS: &str = "clients_are_told_commands_that_work";
const OPERATORS: &str = "operators_are_told_commands_that_change_the_members_as_they_meant";
const BY_INIT: &str = "the_messages_lead_from_nothing_to_two_servers_by_init";
const SURVIVOR: &str = "the_printed_steps_rescue_the_last_survivor_although_they_are_killed";
const UNSUPPORTED: &str = "messages_about_snapshots_and_unsupported_calls_name_commands_that_work";
const FROM_BACKUP: &str = "a_backup_brings_back_deleted_keys_and_a_lost_cluster";
const OTHER_KIND: &str = "each_kind_of_cluster_names_the_command_that_starts_it";
const DEV: &str = "the_commands_that_dev_and_demo_print_work";
const FROM_SOURCE: &str = "the_commands_for_bad_disks_and_those_in_the_console_work";
const BY_SNAPSHOT: &str = "from_etcd_and_back_with_a_kill_at_each_step";
const EMPTIED: &str = "the_printed_commands_empty_and_compact_the_map_of_an_etcd_port";
const TOKEN: &str = "a_token_goes_to_its_holder_and_its_hash_to_the_server";
const COLLECTIONS: &str = "no_command_leaves_a_header_without_its_elements";

/// The file below `crates`, the first two words of the command, and the test.
const MESSAGES: &[(&str, &str, &str)] = &[
    ("cli/src/backups/backup_file.rs", "etcdutl snapshot", BY_SNAPSHOT),
    ("cli/src/keys/cas.rs", "raftmap cas", NAMED),
    ("cli/src/keys/cas.rs", "raftmap get", CLIENTS),
    ("cli/src/completions.rs", "raftmap --help", CLIENTS),
    ("cli/src/demo/folder.rs", "raftmap demo", NAMED),
    ("cli/src/demo/live.rs", "raftmap demo", NAMED),
    ("cli/src/demo/ports.rs", "etcdctl --endpoints", DEV),
    ("cli/src/server/dev.rs", "raftmap get", DEV),
    ("cli/src/server/dev.rs", "raftmap put", DEV),
    ("cli/src/client/etcd/source.rs", "raftmap needs", NAMED),
    ("cli/src/export/mod.rs", "raftmap backup", CLIENTS),
    ("cli/src/import/input/detect.rs", "etcdctl get", UNSUPPORTED),
    ("cli/src/import/input/detect.rs", "raftmap restore", CLIENTS),
    ("cli/src/import/input/detect.rs", "raftmap revert", CLIENTS),
    ("cli/src/import/etcd/mod.rs", "etcdctl del", EMPTIED),
    (
        "cli/src/import/etcd/take_over/mod.rs",
        "etcdctl alarm",
        "a_take_over_leaves_etcd_read_only_until_its_alarm_is_disarmed",
    ),
    ("cli/src/import/etcd/target.rs", "etcdctl del", EMPTIED),
    ("cli/src/import/foreign/mod.rs", "etcdctl get", UNSUPPORTED),
    ("cli/src/import/lines.rs", "raftmap export", COLLECTIONS),
    ("cli/src/import/lines.rs", "raftmap scan", NAMED),
    ("cli/src/setup/init.rs", "raftmap member", BY_INIT),
    ("cli/src/setup/init.rs", "raftmap serve", BY_INIT),
    ("cli/src/client/map_notes.rs", "raftmap map", CLIENTS),
    ("cli/src/setup/member/mod.rs", "raftmap member", OPERATORS),
    (
        "cli/src/setup/member/successor.rs",
        "raftmap certs",
        "the_certificate_of_a_successor_is_created_where_the_key_of_the_ca_is",
    ),
    (
        "cli/src/setup/member/successor.rs",
        "raftmap member",
        "a_replacement_at_another_address_first_removes_the_earlier_successor",
    ),
    ("cli/src/keys/put.rs", "raftmap put", NAMED),
    ("cli/src/backups/recover.rs", "raftmap recover", SURVIVOR),
    ("cli/src/backups/recover.rs", "raftmap restore", SURVIVOR),
    ("cli/src/backups/restore.rs", "raftmap certs", SURVIVOR),
    ("cli/src/backups/restore.rs", "raftmap serve", SURVIVOR),
    (
        "cli/src/server/serve/as_etcd/own_flags.rs",
        "etcdctl role",
        "the_same_users_hold_for_leases_and_for_the_own_api",
    ),
    (
        "cli/src/server/serve/as_etcd/own_flags.rs",
        "etcdctl user",
        "the_same_users_hold_for_leases_and_for_the_own_api",
    ),
    ("cli/src/server/serve/as_etcd/own_flags.rs", "raftmap serve", NAMED),
    ("cli/src/server/settings.rs", "raftmap serve", CLIENTS),
    ("cli/src/monitor/top.rs", "raftmap status", CLIENTS),
    ("cli/src/monitor/top.rs", "raftmap top", NAMED),
    ("etcd/src/auth/calls.rs", "raftmap serve", TOKEN),
    ("etcd/src/cluster/changes.rs", "raftmap member", NAMED),
    ("etcd/src/cluster/maintenance.rs", "raftmap status", UNSUPPORTED),
    ("etcd/src/cluster/snapshot.rs", "raftmap backup", FROM_BACKUP),
    ("etcd/src/method.rs", "raftmap status", UNSUPPORTED),
    ("etcd/src/program/convert.rs", "etcdctl snapshot", BY_SNAPSHOT),
    ("etcd/src/program/convert.rs", "etcdutl snapshot", BY_SNAPSHOT),
    (
        "etcd/src/program/directory.rs",
        "raftmap restore",
        "the_restore_that_recover_prints_has_the_keys_and_no_other_is_taken_for_an_empty_directory",
    ),
    ("etcd/src/program/directory.rs", "raftmap serve", NAMED),
    (
        "etcd/src/program/join.rs",
        "etcdctl member",
        "the_printed_commands_replace_a_member_that_has_lost_its_disk",
    ),
    ("etcd/src/program/misplaced.rs", "etcdutl snapshot", BY_SNAPSHOT),
    ("etcd/src/program/misplaced.rs", "raftmap restore", FROM_BACKUP),
    ("log/src/error.rs", "raftmap serve", BY_INIT),
    ("log/src/identity.rs", "raftmap init", NAMED),
    ("raftmap/src/access/tls/certs.rs", "raftmap authority", NAMED),
    ("raftmap/src/access/tls/identity.rs", "raftmap certs", NAMED),
    ("raftmap/src/access/users/mod.rs", "raftmap token", TOKEN),
    ("raftmap/src/access/users/token.rs", "raftmap token", TOKEN),
    ("raftmap/src/api/mod.rs", "raftmap serve", "commands_read_what_etcd_clients_wrote_but_do_not_change_it"),
    ("raftmap/src/backup/stopped/recover.rs", "raftmap recover", NAMED),
    ("raftmap/src/front/own_api/console/page/cluster.js", "raftmap member", FROM_SOURCE),
    (
        "raftmap/src/front/own_api/console/page/sign-in.js",
        "raftmap console",
        "the_console_uses_the_certificate_of_the_command_line",
    ),
    ("raftmap/src/front/port/callers/sessions.rs", "raftmap session", NAMED),
    ("raftmap/src/node/addresses.rs", "raftmap member", OPERATORS),
    ("raftmap/src/node/opened.rs", "raftmap etcd", OTHER_KIND),
    ("raftmap/src/node/opened.rs", "raftmap serve", OTHER_KIND),
    ("raftmap/src/node/versioned/space.rs", "etcdctl compact", EMPTIED),
    ("raftmap/src/runtime/failstop.rs", "raftmap check", FROM_SOURCE),
    (
        "raftmap/src/runtime/failstop.rs",
        "raftmap member",
        "a_server_that_starts_alone_on_an_empty_disk_does_not_vote_and_is_then_replaced",
    ),
    ("raftmap/src/startup/certificates.rs", "raftmap certs", BY_INIT),
    (
        "raftmap/src/startup/place.rs",
        "raftmap member",
        "the_printed_command_replaces_a_lost_disk_and_the_command_of_the_server_stays",
    ),
    ("raftmap/src/startup/open.rs", "raftmap certs", NAMED),
    ("redis/src/connection/handshake.rs", "raftmap token", TOKEN),
    ("redis/src/server.rs", "raftmap serve", NAMED),
    ("replica/src/failure.rs", "raftmap status", FROM_SOURCE),
    (
        "replica/src/health.rs",
        "raftmap recover",
        "recover_saves_the_other_keys_of_a_single_server_that_cannot_apply_its_log",
    ),
    ("state/src/internal.rs", "raftmap export", COLLECTIONS),
    ("state/src/internal.rs", "raftmap extend", COLLECTIONS),
    ("state/src/internal.rs", "raftmap import", COLLECTIONS),
];

/// The commands that the code names in backquotes or after "next:" and the like. The help is checked by `help.rs`.
fn commands_in(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests").next().unwrap();
    let (before, examples) = code.split_once("EXAMPLES: &str").unwrap_or((code, ""));
    let lines = before.lines().chain(examples.split_once("\";\n").map_or("", |(_, after)| after).lines());
    let mut commands = Vec::new();
    for line in lines.filter(|line| !["//", "* "].iter().any(|it| line.trim_start().starts_with(it))) {
        for start in
            ["`raftmap ", ": raftmap ", "\"raftmap ", "\\n  raftmap ", "`etcdctl ", "\"etcdctl ", "`etcdutl "]
        {
            for rest in line.split(start).skip(1) {
                let word = rest.split([' ', '`', '"', '\'', '\\']).next().unwrap();
                commands.push(format!(
                    "{}{word}",
                    start.trim_start_matches("\\n").trim_start_matches(['`', ':', ' ', '"'])
                ));
            }
        }
    }
    commands
}

#[test]
fn each_message_that_names_a_command_is_listed_with_its_test() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = BTreeSet::new();
    for name in ["cli", "client", "etcd", "log", "raft", "raftmap", "redis", "replica", "state"] {
        for path in files_below(&crates.join(name).join("src")) {
            let file = path.strip_prefix(crates).unwrap().to_str().unwrap();
            if (file.ends_with(".rs") || file.ends_with(".js")) && !file.contains("/tests") {
                let commands = commands_in(&fs::read_to_string(&path).unwrap());
                found.extend(commands.into_iter().map(|command| format!("{file}: {command}")));
            }
        }
    }
    let listed: BTreeSet<_> =
        MESSAGES.iter().map(|(file, command, _)| format!("{file}: {command}")).collect();
    assert_eq!(&found ^ &listed, BTreeSet::new(), "update the list, and test each new message");

    let files = files_below(&crates.join("cli/tests"));
    let tests: String = files.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();
    for (_, _, test) in MESSAGES.iter().filter(|(_, _, test)| *test != NAMED) {
        assert!(tests.contains(&format!("fn {test}()")), "there is no test {test}");
    }
}
