//! The data of every release, and the interfaces of the latest, must continue to work. Each folder of `tests/releases/`
//! has a sample of a release's data. The latest also has its flags, metrics and messages, and programs.
#![expect(clippy::unwrap_used, reason = "a test")]

mod as_etcd;
mod contents;
mod data;
#[path = "../common/process.rs"]
mod process;
mod programs;
mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};
use raftmap_node::observe::metrics::METRICS;
use tempfile::TempDir;

/// A folder of `tests/releases/`, named by its commit.
#[derive(Clone, Copy, Debug)]
struct Release(&'static str);

/// From the oldest to the newest.
const RELEASES: [Release; 7] = [
    Release("511b0f4"),
    Release("71410b1"),
    Release("cc7ec4e6"),
    Release("ff44b4e4"),
    Release("a674781a"),
    Release("7c38de3c"),
    LATEST,
];

const LATEST: Release = Release("6abac207");

impl Release {
    fn path(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases").join(self.0).join(name)
    }

    /// The lines of a file of the release.
    fn lines(self, name: &str) -> BTreeSet<String> {
        fs::read_to_string(self.path(name)).unwrap().lines().map(str::to_owned).collect()
    }

    fn is_before(self, commit: &str) -> bool {
        let position = |commit| RELEASES.iter().position(|release| release.0 == commit).unwrap();
        position(self.0) < position(commit)
    }

    /// A copy of the release's data.
    fn unpack(self) -> TempDir {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        run(Command::new("tar").arg("-xJf").arg(self.path("data.tar.xz")).arg("-C").arg(folder.path()));
        folder
    }
}

#[test]
fn no_release_is_left_out() {
    let folders = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases")).unwrap();
    let folders = folders.map(Result::unwrap).filter(|entry| entry.path().join("data.tar.xz").exists());
    let folders: BTreeSet<String> = folders.map(|entry| entry.file_name().into_string().unwrap()).collect();
    assert_eq!(folders, RELEASES.iter().map(|release| release.0.to_owned()).collect());
}

/// The program of this build, or the one for another processor that `tests/platforms/arm` names.
static CURRENT: LazyLock<String> = LazyLock::new(|| {
    std::env::var("RAFTMAP_FOREIGN_BINARY").unwrap_or_else(|_| env!("CARGO_BIN_EXE_raftmap").to_owned())
});

fn raftmap(folder: &Path) -> Command {
    command(&CURRENT, folder)
}

/// A program, without settings from the environment.
fn command(program: &str, folder: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if ["RAFTMAP_", "ETCD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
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
    for line in LATEST.lines("flags.txt") {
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
    assert_eq!(&LATEST.lines("metrics.txt") - &names, BTreeSet::new());
}

/// This version and the release understand each other's messages.
#[test]
fn messages_are_compatible_with_the_latest_release() {
    let now = pool(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/proto"));
    compare_messages(&pool(&LATEST.path("proto")), &now);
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
    let names = fs::read_dir(folder).unwrap().map(|file| PathBuf::from(file.unwrap().file_name()));
    let names = names.filter(|name| name.extension().is_some_and(|extension| extension == "proto"));
    compiler.include_imports(true).open_files(names).unwrap();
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
