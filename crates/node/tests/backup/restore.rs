//! Data directories that are created from a backup.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftmap_log::{Identity, Log, LogOptions, OpenError, RealDisk, Recovered};
use raftmap_node::backup::{BackupError, RestoreError, RestorePlan, generation_of, restore_from};
use raftmap_node::node::{self, NodeId, cluster_id};
use raftmap_raft::{Entry, GroupId, LogIndex, LogPosition, Membership, Payload};
use raftmap_state::{Get, MemoryEngine, StateMachine};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use crate::support::{file, members, state, write};

fn plan(cluster: &str, id: u64) -> RestorePlan {
    let (cluster, members) = (cluster.parse().unwrap(), members(1..=3));
    RestorePlan { cluster, node: NodeId(id), members }
}

fn open(data: &Path) -> (Log<RealDisk>, Recovered) {
    Log::open(RealDisk, data, &LogOptions::default()).unwrap()
}

fn restore(
    file: &Path,
    data: &Path,
    plan: RestorePlan,
    generation: Option<u64>,
    read: impl FnMut(u64),
) -> Result<Identity, RestoreError> {
    restore_from(|| File::open(file), data, plan, generation, false, read).map(|restored| restored.identity)
}

struct Fixture {
    folder: tempfile::TempDir,
    file: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let file = write(folder.path(), "file", &file());
        Self { folder, file }
    }

    fn data(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn restore(&self, name: &str, id: u64) -> Result<Identity, RestoreError> {
        restore(&self.file, &self.data(name), plan("new", id), None, |_| {})
    }
}

#[test]
fn a_restored_cluster_continues_in_the_next_generation_with_only_the_new_members() {
    let fixture = Fixture::new();
    let identity = fixture.restore("data", 2).unwrap();
    let (_, recovered) = open(&fixture.data("data"));
    let original = state();
    let base = recovered.base.clone().unwrap();
    let last = original.applied();
    let start = LogPosition { index: LogIndex((1 << 40) + last.index.0), ..last };
    assert_eq!((base.position, recovered.last), (start, start));
    assert_eq!(base.membership, Membership::of_voters((1..=3).map(NodeId)));
    assert_eq!(recovered.hard_state.term, original.applied().term);
    assert_eq!(recovered.identity, identity);
    assert_eq!((identity.cluster(), identity.node()), (cluster_id(&"new".parse().unwrap()), NodeId(2)));
    assert_eq!(identity.restored_from().unwrap().position, start);

    let engine = DiskEngine::open(&fixture.data("data").join("state-0"), DiskOptions::default()).unwrap();
    let machine = StateMachine::open(engine, GroupId::DEFAULT).unwrap();
    let restored_state = (machine.applied(), machine.log_time_ms(), machine.running_digest());
    assert_eq!(restored_state, (start, original.log_time_ms(), original.running_digest()));
    assert_eq!(machine.next_deadline_ms(), original.next_deadline_ms());
    let reader = machine.reader();
    assert_eq!(machine.membership(), None);
    assert!(reader.members().unwrap().is_empty() && reader.removed().unwrap().is_empty());
    assert!(!original.reader().removed().unwrap().is_empty(), "the original must have a removed member");
}

#[test]
fn servers_restored_from_different_files_do_not_form_a_cluster() {
    let fixture = Fixture::new();
    let one = fixture.restore("1", 1).unwrap().founding_hash();
    assert_eq!(fixture.restore("2", 2).unwrap().founding_hash(), one);
    let mut later = crate::support::header(&state());
    later.made_at_ms += 1;
    let snapshot = state().reader().snapshot().unwrap();
    let parts = raftmap_node::backup::BackupParts::new(&later, &snapshot).map(Result::unwrap);
    fs::write(&fixture.file, parts.collect::<Vec<_>>().concat()).unwrap();
    assert_ne!(fixture.restore("3", 3).unwrap().founding_hash(), one);
    let empty = node::init(&fixture.data("4"), &"new".parse().unwrap(), NodeId(3), members(1..=3)).unwrap();
    assert_ne!(empty.founding_hash(), one);
}

#[test]
fn servers_restored_in_different_generations_do_not_form_a_cluster() {
    let fixture = Fixture::new();
    let restored = |name: &str, id, generation| {
        restore(&fixture.file, &fixture.data(name), plan("new", id), generation, |_| {})
    };
    let next = restored("1", 1, None).unwrap();
    assert_eq!(restored("2", 2, Some(1)).unwrap().founding_hash(), next.founding_hash());
    let second = restored("3", 3, Some(2)).unwrap();
    assert_ne!(second.founding_hash(), next.founding_hash());
    assert_eq!(generation_of(second.restored_from().unwrap().position.index), 2);
    let error = restored("4", 1, Some(0)).unwrap_err();
    assert!(matches!(error, RestoreError::Generation(_)), "{error}");
    assert!(!fixture.data("4").exists());
}

/// Its revisions are higher than all earlier ones, and keys keep theirs.
#[test]
fn a_backup_of_a_restored_cluster_can_be_restored() {
    let fixture = Fixture::new();
    fixture.restore("first", 1).unwrap();
    let open_state = |name: &str| {
        let path = fixture.data(name).join("state-0");
        StateMachine::open(DiskEngine::open(&path, DiskOptions::default()).unwrap(), GroupId::DEFAULT)
            .unwrap()
    };
    let mut first = open_state("first");
    let LogPosition { term, index } = first.applied();
    first.apply(&[Entry { term, index: index.next(), payload: Payload::Noop }]).unwrap();
    fs::write(&fixture.file, crate::support::parts(&first).concat()).unwrap();
    fixture.restore("second", 1).unwrap();
    let second = open_state("second");
    assert_eq!(second.applied().index, LogIndex((1 << 40) + index.0 + 1));
    let greeting = |machine: &StateMachine<DiskEngine>| {
        let get = Get { keys: vec![Bytes::from_static(b"greeting")] };
        machine.reader().get(&get, 1 << 20).unwrap().records
    };
    assert_eq!(greeting(&second), greeting(&first));
    assert_eq!(greeting(&second)[0].as_ref().unwrap().revision, LogIndex(4));
}

#[test]
fn a_damaged_file_creates_nothing() {
    let fixture = Fixture::new();
    let mut bytes = file();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&fixture.file, &bytes).unwrap();
    let error = fixture.restore("data", 1).unwrap_err();
    assert!(matches!(error, RestoreError::Backup(BackupError::Digest { .. })), "{error}");
    fs::write(&fixture.file, &bytes[..last - 100]).unwrap();
    assert!(matches!(fixture.restore("data", 1), Err(RestoreError::Backup(BackupError::Truncated { .. }))));
    assert!(!fixture.data("data").exists());
}

/// The file is read twice. A change in between is detected, and no valid data directory is created.
#[test]
fn a_file_that_changes_during_the_restore_creates_no_data_directory() {
    let fixture = Fixture::new();
    let mut read_bytes = 0;
    let result = restore(&fixture.file, &fixture.data("data"), plan("new", 1), None, |bytes| {
        read_bytes += bytes;
        if read_bytes == file().len() as u64 {
            let mut bytes = file();
            bytes[400] ^= 1;
            fs::write(&fixture.file, bytes).unwrap();
        }
    });
    assert!(matches!(result, Err(RestoreError::Backup(BackupError::Chunk { .. }))));
    let opened = Log::open(RealDisk, &fixture.data("data"), &LogOptions::default());
    assert!(matches!(opened.map(drop), Err(OpenError::InitCutShort(_))));
    fs::write(&fixture.file, file()).unwrap();
    fixture.restore("data", 1).expect("a repeat replaces what is left");
}

#[test]
fn unusable_backups_are_refused() {
    let fixture = Fixture::new();
    for (group, applied, part) in
        [(GroupId(2), true, "from Raft group 2"), (GroupId::DEFAULT, false, "start an empty cluster")]
    {
        let mut machine = StateMachine::open(MemoryEngine::new(), group).unwrap();
        if applied {
            machine.apply(&crate::support::log()).unwrap();
        }
        fs::write(&fixture.file, crate::support::parts(&machine).concat()).unwrap();
        let error = fixture.restore("data", 1).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
        assert!(!fixture.data("data").exists());
    }
}

#[test]
fn the_old_name_an_unknown_server_and_an_existing_directory_are_refused() {
    let fixture = Fixture::new();
    let (machine, old) = (state(), "old".parse().unwrap());
    let mut header = crate::support::header(&machine);
    header.cluster = cluster_id(&old);
    let snapshot = machine.reader().snapshot().unwrap();
    let parts = raftmap_node::backup::BackupParts::new(&header, &snapshot).map(Result::unwrap);
    fs::write(&fixture.file, parts.collect::<Vec<_>>().concat()).unwrap();
    let restored = |name: &str, id| {
        restore(&fixture.file, &fixture.data("data"), plan(name, id), None, |_| {}).map(drop)
    };
    assert!(matches!(restored("old", 1), Err(RestoreError::SameCluster(_))));
    assert!(matches!(restored("new", 4), Err(RestoreError::Init(_))));
    assert!(!fixture.data("data").exists());
    restored("new", 1).unwrap();
    let again = restored("new", 1).unwrap_err().to_string();
    assert!(again.contains("already the data directory of server 1"), "{again}");
    let whole = fs::read(&fixture.file).unwrap();
    fs::write(&fixture.file, &whole[..whole.len() - 1]).unwrap();
    assert!(
        matches!(restored("old", 1), Err(RestoreError::SameCluster(_))),
        "before it reads the whole file"
    );
}
