//! Data and interfaces of earlier releases must continue to work. Each folder of `tests/releases/` contains a sample of a
//! release's data, its flags, metrics and messages, and programs that use its libraries.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};
use raftmap::local_cluster::free_loopback_addresses;
use raftmap::observe::metrics::METRICS;
use tempfile::TempDir;

/// A folder of `tests/releases/`, named by its commit.
#[derive(Clone, Copy, Debug)]
struct Release(&'static str);

const RELEASES: [Release; 3] = [Release("511b0f4"), Release("71410b1"), Release("cc7ec4e6")];

impl Release {
    fn path(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases").join(self.0).join(name)
    }

    /// The lines of a file of the release.
    fn lines(self, name: &str) -> BTreeSet<String> {
        fs::read_to_string(self.path(name)).unwrap().lines().map(str::to_owned).collect()
    }

    /// A program that was written for the release, compiled with the current libraries by `cargo test` of the
    /// workspace.
    fn program(self, name: &str) -> PathBuf {
        let example = format!("released-{}-{name}", self.0);
        let profile = Path::new(env!("CARGO_BIN_EXE_raftmap")).parent().unwrap();
        let profile_name = match profile.file_name().unwrap().to_str().unwrap() {
            "debug" => "dev",
            name => name,
        };
        let mut cargo = Command::new(env!("CARGO"));
        // With only `--package`, cargo would build the dependencies again with other features.
        cargo.args(["build", "--quiet", "--workspace", "--example", &example, "--profile", profile_name]);
        run(cargo.arg("--target-dir").arg(profile.parent().unwrap()));
        profile.join("examples").join(example)
    }
}

#[test]
fn no_release_is_left_out() {
    let folders = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases")).unwrap();
    let folders = folders.map(Result::unwrap).filter(|entry| entry.path().is_dir());
    let folders: BTreeSet<String> = folders.map(|entry| entry.file_name().into_string().unwrap()).collect();
    assert_eq!(folders, RELEASES.iter().map(|release| release.0.to_owned()).collect());
}

/// The program, without settings from the environment.
fn raftmap(folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftmap"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RAFTMAP_") {
            command.env_remove(name);
        }
    }
    command.current_dir(folder);
    command
}

fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{error}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn every_flag_is_still_there() {
    let folder = tempfile::tempdir().unwrap();
    let mut flags = BTreeMap::<Vec<String>, Vec<String>>::new();
    for line in RELEASES.iter().flat_map(|release| release.lines("flags.txt")) {
        // Options with an alias or a value, such as `member add --as` or `-h,--help`.
        let mut command: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let flag = command.pop().unwrap();
        flags.entry(command).or_default().push(flag.rsplit(',').next().unwrap().to_owned());
    }
    for (command, flags) in flags {
        let help = run(raftmap(folder.path()).args(&command).arg("--help"));
        let words: BTreeSet<&str> = help.split(|c: char| !c.is_alphanumeric() && c != '-').collect();
        let missing: Vec<_> = flags.iter().filter(|flag| !words.contains(flag.as_str())).collect();
        assert!(missing.is_empty(), "{command:?} has lost {missing:?}");
    }
}

#[test]
fn every_metric_is_still_there() {
    let names: BTreeSet<String> = METRICS.iter().map(|metric| metric.name.to_owned()).collect();
    for release in RELEASES {
        let missing: Vec<_> = release.lines("metrics.txt").difference(&names).cloned().collect();
        assert!(missing.is_empty(), "{release:?}: {missing:?}");
    }
}

/// This version and the release understand each other's messages.
#[test]
fn messages_are_compatible_with_every_release() {
    let now = pool(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/proto"));
    for release in RELEASES {
        compare_messages(&pool(&release.path("proto")), &now);
    }
}

fn compare_messages(then: &DescriptorPool, now: &DescriptorPool) {
    for message in then.all_messages() {
        let name = message.full_name();
        let today = now.get_message_by_name(name).unwrap_or_else(|| panic!("{name} was removed"));
        for field in message.fields() {
            let found = today
                .get_field(field.number())
                .unwrap_or_else(|| panic!("{} was removed", field.full_name()));
            assert_eq!(shape(&found), shape(&field));
        }
        assert_eq!(renumbered_fields(&message, &today), Vec::<String>::new());
    }
    for value in then.all_enums().flat_map(|numbers| numbers.values().collect::<Vec<_>>()) {
        let today = now.get_enum_by_name(value.parent_enum().full_name()).unwrap();
        let found =
            today.get_value(value.number()).unwrap_or_else(|| panic!("{} was removed", value.full_name()));
        assert_eq!(found.name(), value.name());
    }
    for method in then.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let service = now.get_service_by_name(method.parent_service().full_name()).unwrap();
        let found = service.methods().find(|today| today.name() == method.name());
        let found = found.unwrap_or_else(|| panic!("{} was removed", method.full_name()));
        assert_eq!(
            (found.input().full_name(), found.output().full_name()),
            (method.input().full_name(), method.output().full_name())
        );
        assert_eq!(
            (found.is_client_streaming(), found.is_server_streaming()),
            (method.is_client_streaming(), method.is_server_streaming())
        );
    }
}

fn pool(folder: &Path) -> DescriptorPool {
    let mut compiler = protox::Compiler::new([folder]).unwrap();
    compiler.include_imports(true).open_files(["map.proto", "cluster.proto", "peer.proto"]).unwrap();
    compiler.descriptor_pool()
}

fn shape(field: &FieldDescriptor) -> (String, String, String) {
    (field.name().to_owned(), format!("{:?}", field.kind()), format!("{:?}", field.cardinality()))
}

/// New fields must not use the name of an old field with another number, since JSON identifies fields by name.
fn renumbered_fields(then: &MessageDescriptor, now: &MessageDescriptor) -> Vec<String> {
    let moved = |field: &FieldDescriptor| {
        then.get_field_by_name(field.name()).is_some_and(|old| old.number() != field.number())
    };
    now.fields().filter(moved).map(|field| field.full_name().to_owned()).collect()
}

/// The release's data: the data directories of servers 1, 3 and 4, their certificates, a backup, and an export.
struct Sample {
    folder: TempDir,
    servers: Vec<Child>,
    /// The Redis port and the etcd port of the last server.
    ports: Vec<SocketAddr>,
}

impl Drop for Sample {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _already_gone = server.kill();
            let _status = server.wait();
        }
    }
}

impl Sample {
    fn unpack(release: Release) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        run(Command::new("tar").arg("-xJf").arg(release.path("data.tar.xz")).arg("-C").arg(folder.path()));
        Self { folder, servers: Vec::new(), ports: Vec::new() }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn serve(&mut self, arguments: &[&str]) {
        let log = fs::File::create(self.path().join(format!("log-{}", self.servers.len()))).unwrap();
        self.ports = free_loopback_addresses(2).unwrap();
        let mut serve = raftmap(self.path());
        serve.arg("serve").args(arguments).args(["--etcd-history-minutes", "0"]);
        serve.args([
            "--redis-listen",
            &self.ports[0].to_string(),
            "--etcd-listen",
            &self.ports[1].to_string(),
        ]);
        self.servers.push(serve.stdin(Stdio::null()).stderr(log).spawn().unwrap());
    }

    /// Checks that the servers at `endpoints` have the maps that the release exported.
    fn check(&self, endpoints: &str, certs: &str) {
        for (map, file) in [("", "export.jsonl"), ("carts", "carts.jsonl")] {
            if !map.is_empty() && !self.has_other_maps() {
                continue;
            }
            let then = fs::read_to_string(self.path().join(file)).unwrap();
            let mut export = raftmap(self.path());
            export.args(["export", "--map", map, "--endpoints", endpoints, "--certs", certs, "--as", "app"]);
            let now = run(export.args(["--timeout-ms", "60000"]));
            let (then, now): (BTreeSet<_>, BTreeSet<_>) = (then.lines().collect(), now.lines().collect());
            assert!(now == then, "{file} differs: {:?}", now.symmetric_difference(&then).next());
        }
    }

    fn has_other_maps(&self) -> bool {
        self.path().join(OTHER_MAPS).exists()
    }

    /// Checks what Redis and etcd clients have stored, with these options of `other_maps.py`.
    fn check_other_maps(&self, options: &[&str]) {
        if !self.has_other_maps() {
            return;
        }
        if ["python3", "redis-cli"].iter().any(|tool| Command::new(tool).arg("--version").output().is_err()) {
            return println!("SKIPPED: the data of Redis and etcd clients needs python3 and redis-cli");
        }
        let [redis, etcd] = [0, 1].map(|nth| self.ports[nth].port().to_string());
        let is_ready =
            || Command::new("redis-cli").args(["-p", &redis, "PING"]).output().unwrap().stdout == b"PONG\n";
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_ready() {
            assert!(Instant::now() < deadline, "the last server is not ready");
            std::thread::sleep(Duration::from_millis(20));
        }
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases/other_maps.py");
        run(Command::new("python3")
            .arg(script)
            .arg(self.path().join(OTHER_MAPS))
            .args([redis, etcd])
            .args(options));
    }
}

/// What a sample has besides the default map; missing for releases that had no other maps.
const OTHER_MAPS: &str = "other-maps.json";

/// The client addresses in the data directories of the sample.
const ENDPOINTS: &str = "127.0.0.1:41700,127.0.0.1:43700,127.0.0.1:44700";

/// One of the three servers was killed, the logs were compacted, and a member was replaced. No data may be missing,
/// writes must succeed, and a program that was written for the release's client must still work.
#[test]
fn data_directories_of_releases_open_and_their_programs_work() {
    // One sample after another, since they use the same addresses.
    for release in RELEASES {
        let mut sample = Sample::unpack(release);
        for id in [1, 3, 4] {
            sample.serve(&["--data", &format!("data-{id}"), "--certs", "certs"]);
        }
        sample.check(ENDPOINTS, "certs");
        sample.check_other_maps(&[]);
        let printed =
            run(Command::new(release.program("client")).arg(ENDPOINTS).arg(sample.path().join("certs")));
        assert!(!printed.is_empty(), "{release:?}: the program did not finish");
    }
}

#[test]
fn a_backup_is_restored_completely() {
    for release in RELEASES {
        let mut sample = Sample::unpack(release);
        let [peer, client] = free_loopback_addresses(2).unwrap().try_into().unwrap();
        run(raftmap(sample.path()).args([
            "certs",
            "--cluster",
            "again",
            "--out",
            "again",
            "--client",
            "app",
            "--server",
            "1=127.0.0.1",
        ]));
        run(raftmap(sample.path())
            .args(["restore", "keep.backup", "--cluster", "again", "--data", "restored", "--id", "1"])
            .arg("--member")
            .arg(format!("1={peer},{client}")));
        sample.serve(&["--data", "restored", "--certs", "again"]);
        sample.check(&client.to_string(), "again");
        sample.check_other_maps(&["--restored"]);
    }
}

#[test]
fn programs_that_embed_nodes_run() {
    for (release, read) in
        RELEASES.into_iter().zip(["reads Some(\"paid\")", "reads \"paid\"", "reads \"paid\""])
    {
        let printed = run(&mut Command::new(release.program("embedded")));
        assert_eq!(printed.matches(read).count(), 3, "{release:?}: {printed}");
    }
}

#[test]
fn a_program_that_starts_a_cluster_of_processes_runs() {
    let folder = tempfile::tempdir().unwrap();
    let mut program = Command::new(Release("511b0f4").program("local-cluster"));
    let printed = run(program.arg(env!("CARGO_BIN_EXE_raftmap")).arg(folder.path().join("three")));
    assert!(printed.contains("a majority has all 100 orders"), "{printed}");
    assert!(printed.contains("agree"), "{printed}");
}
