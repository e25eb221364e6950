//! Makes a data directory from etcd's files.
//!
//! The contents of the database become log entries, which a new state machine applies. Members that convert the same
//! snapshot get the same digest, and only those accept each other.
//!
//! Converting the database to a backup first would need a second copy.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use raftmap_etcd_proto::mvccpb;
use raftmap_log::Identity;
use raftmap_node::backup::init_with_state;
use raftmap_node::node::RestoredFrom;
use raftmap_raft::{Entry, GroupId, Payload, Term};
use raftmap_state::validate::KEY_BYTES_CEILING;
use raftmap_state::versioned::{self, Import, KeyValue, REVISION_GAP};
use raftmap_state::{
    Answer, Body, Command, LEVEL_OF_RECORDS, MapName, RecordsChange, StateMachine, Write, WriteRequest,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use super::found;
use super::settings::REQUEST_BYTES_MAX;
use crate::database::Users;
use crate::database::bolt_reader::{Bolt, damaged};
use crate::database::contents::{Contents, each_change};
use crate::database::wal::Wal;
use crate::url::Url;
use crate::users::accounts::{Account, head_record, role_record};

/// The way that always works.
pub(super) const BY_SNAPSHOT: &str = "start etcd again, stop its clients, run `etcdctl snapshot save`, stop all members, and give \
    each a new directory with `etcdutl snapshot restore`";

/// The limits of one entry. They are a part of the digest.
const BATCH_ITEMS: usize = 4096;
const BATCH_BYTES: usize = 1 << 20;

/// Builds the state machine in `state`, and then the data directory `target` with it. `is_forced`: the operator has
/// given up what only other members have.
pub(super) fn run(
    database: &File,
    segments: &[PathBuf],
    is_forced: bool,
    state: &Path,
    target: &Path,
) -> io::Result<()> {
    let in_file = |name: &Path| {
        let name = name.file_name().unwrap_or_default().display().to_string();
        move |error: io::Error| {
            if error.kind() == io::ErrorKind::InvalidData {
                damaged(format!("etcd's file {name}: {error}"))
            } else {
                error
            }
        }
    };
    let mut wal = Wal::default();
    for segment in segments {
        wal.read(BufReader::new(File::open(segment)?)).map_err(in_file(segment))?;
    }
    let in_database = in_file(Path::new("db"));
    let bolt = Bolt::open(database.try_clone()?).map_err(&in_database)?;
    let contents = Contents::read(&bolt).map_err(&in_database)?;
    let identity = identity(&wal, &contents, is_forced)?;
    tracing::info!("converting the database of etcd");

    let engine = DiskEngine::open(state, DiskOptions::default()).map_err(io::Error::other)?;
    let machine = StateMachine::open(engine, GroupId::DEFAULT).map_err(io::Error::other)?;
    let mut builder = Builder {
        machine,
        contents: &contents,
        import: Import::default(),
        import_bytes: 0,
        keys: 0,
        without_lease: 0,
    };
    builder.apply(Body::RaiseLevel(LEVEL_OF_RECORDS))?;
    builder.add_users(&contents.users)?;
    each_change(&bolt, |revision, entry| builder.add(revision, entry)).map_err(&in_database)?;
    let restored = builder.finish()?;
    init_with_state(target, &identity.restored(restored), state).map_err(io::Error::other)
}

/// The identity of the member whose files these are, if they hold everything that its cluster has acknowledged.
/// Rarely, etcd 3.5 shuts down cleanly, but leaves files that look like those after a crash. They are refused, too.
fn identity(wal: &Wal, contents: &Contents, is_forced: bool) -> io::Result<Identity> {
    let refuse =
        |reason: &str| Err(io::Error::other(format!("{reason}; nothing was changed; {BY_SNAPSHOT}")));
    let own =
        wal.metadata.as_ref().filter(|own| contents.members.iter().any(|member| member.id == own.node_id));
    let restored = wal.restored_members();
    // These versions leave the members of the snapshot in the database.
    if restored.is_some_and(|count| own.is_none() || count != contents.members.len() as u64) {
        return refuse("it was restored by a version of etcd before 3.5");
    }
    let Some(own) = own else {
        return refuse("etcd's log and its database are not those of one member");
    };
    match restored {
        Some(_) => {}
        None if contents.members.len() > 1 && !is_forced => {
            return refuse("it is from a member of an etcd cluster, and may lack what other members have");
        }
        None if wal.last_change > contents.applied_index => {
            return refuse("etcd's log has writes that its database lacks");
        }
        None => {}
    }
    let mut members = Vec::new();
    for member in &contents.members {
        let urls = Url::list(&member.peer_urls.join(",")).map_err(io::Error::other)?;
        let Some(url) = urls.first().filter(|url| !url.is_unix) else {
            return refuse("a member has no peer URL with http or https");
        };
        members.push(found::addresses(member.id, &url.address));
    }
    found::identity(own.cluster_id, own.node_id, members).map_err(io::Error::other)
}

struct Builder<'a> {
    machine: StateMachine<DiskEngine>,
    contents: &'a Contents,
    /// The next part. Its revision is 0 until the last change is known.
    import: Import,
    import_bytes: usize,
    keys: u64,
    without_lease: u64,
}

impl Builder<'_> {
    fn apply(&mut self, body: Body) -> io::Result<()> {
        // Without a time, leases start with the first leader.
        let payload = Payload::Command(Command { stamped_time_ms: None, trace: None, body }.encode());
        let entry = Entry { term: Term(1), index: self.machine.applied().index.next(), payload };
        let outcomes = self.machine.apply(&[entry]).map_err(io::Error::other)?;
        outcomes.into_iter().try_for_each(|outcome| match outcome.result.map_err(io::Error::other)? {
            Answer::Versioned(answer) => answer.result.map(drop).map_err(io::Error::other),
            _ => Ok(()),
        })
    }

    fn write(&mut self, map: MapName, request: WriteRequest) -> io::Result<()> {
        self.apply(Body::Write(Write { map, request, session: None, answer_bytes_max: u32::MAX }))
    }

    fn add_users(&mut self, Users { is_enabled, revision, users, roles }: &Users) -> io::Result<()> {
        let users = users.iter().map(|user| {
            let mut user = user.clone();
            user.roles.sort();
            Account { password_generation: 0, user }.record()
        });
        let records =
            users.chain(roles.iter().map(role_record)).chain([head_record(*is_enabled, (*revision).max(1))]);
        for (key, value) in records {
            let mut change = RecordsChange::default();
            change.set(key, value);
            self.write(MapName::records(), WriteRequest::Txn(change.0))?;
        }
        Ok(())
    }

    /// Adds the leases, unless that was done.
    fn begin(&mut self, last_revision: i64) -> io::Result<()> {
        if self.import.revision != 0 {
            return Ok(());
        }
        // Clients may have seen later revisions than the snapshot has.
        self.import.revision = last_revision.max(self.contents.compacted).max(1).saturating_add(REVISION_GAP);
        for (id, ttl) in &self.contents.leases {
            self.import.leases.push((*id, ttl.unsigned_abs().max(1)));
            self.flush_if_full()?;
        }
        Ok(())
    }

    fn add(&mut self, revision: i64, entry: Option<mvccpb::KeyValue>) -> io::Result<()> {
        self.begin(revision)?;
        let Some(mvccpb::KeyValue { key, create_revision, mod_revision, version, value, mut lease }) = entry
        else {
            return Ok(());
        };
        if key.len() > KEY_BYTES_CEILING || key.len() + value.len() > REQUEST_BYTES_MAX as usize {
            let start = key[..key.len().min(100)].escape_ascii();
            let limits =
                format!("a key can have {KEY_BYTES_CEILING} bytes, and {REQUEST_BYTES_MAX} with its value");
            return Err(io::Error::other(format!(
                "the key \"{start}\" is too large: {limits}; nothing was changed"
            )));
        }
        if lease != 0 && !self.contents.leases.contains_key(&lease) {
            (lease, self.without_lease) = (0, self.without_lease + 1);
        }
        self.keys += 1;
        self.import_bytes += key.len() + value.len();
        // Copies, since the originals would keep their whole pages in memory.
        self.import.keys.push(KeyValue {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
            create_revision,
            mod_revision,
            version,
            lease,
        });
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> io::Result<()> {
        let is_full = self.import.keys.len() + self.import.leases.len() >= BATCH_ITEMS
            || self.import_bytes >= BATCH_BYTES;
        if is_full { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let next = Import { revision: self.import.revision, part: self.import.part + 1, ..Import::default() };
        let request = versioned::Request::Import(std::mem::replace(&mut self.import, next));
        self.import_bytes = 0;
        self.write(
            MapName::default(),
            WriteRequest::Versioned(Box::new(versioned::Write { request, history_seconds: 0 })),
        )
    }

    fn finish(mut self) -> io::Result<RestoredFrom> {
        self.begin(0)?;
        self.flush()?;
        let position = self.machine.persist().map_err(io::Error::other)?;
        let (keys, leases, users) = (self.keys, self.contents.leases.len(), self.contents.users.users.len());
        tracing::info!(
            keys,
            leases,
            users,
            revision = self.import.revision,
            "converted the database of etcd, without its history"
        );
        if self.without_lease > 0 {
            tracing::warn!(
                keys = self.without_lease,
                "some keys name a lease that does not exist: as in etcd, they do not expire"
            );
        }
        Ok(RestoredFrom { position, digest: self.machine.running_digest().0 })
    }
}
