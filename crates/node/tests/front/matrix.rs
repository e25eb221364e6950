//! The permission matrix: each caller makes each call, with keys and ranges at the borders of prefixes. A model of
//! `docs/access.md`, which shares no code with the server, says which calls must be refused.

use bytes::Bytes;
use connectrpc::{ConnectError, Protocol};
use connectrpc_reflection::wire::v1::ServerReflectionRequest;
use connectrpc_reflection::wire::v1::server_reflection_request::MessageRequest;
use data_encoding::HEXLOWER;
use futures::{StreamExt, stream};
use raftmap_node::tls::config::ClientAuth;
use raftmap_node::users::Token;
use raftmap_proto::health::HealthCheckRequest;
use raftmap_proto::v1;
use raftmap_proto::v1::condition::Expected;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::operation::Operation;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;

use crate::access::with_users;
use crate::support::{Clients, TestServer, code, soon};

type Keys = &'static [&'static [u8]];

struct Role {
    read: Keys,
    write: Keys,
    admin: bool,
}

const EVERYTHING: &[Role] = &[Role { read: &[b""], write: &[b""], admin: true }];

/// The users file.
const USERS: &[(&str, &[Role])] = &[
    ("shop", &[Role { read: &[b"orders/", b"prices/"], write: &[b"orders/", b"inbox/"], admin: false }]),
    (
        "nested",
        &[
            Role { read: &[b"a/b", b"a/b/"], write: &[b"a", b"a/b"], admin: false },
            Role { read: &[b"a/b/", b"a/c"], write: &[b"a/b/", b"orders/"], admin: false },
        ],
    ),
    // Two adjacent prefixes, and one at the end of the map.
    ("binary", &[Role { read: &[b"\x7f\xff", b"\x80", b"\xff\xff"], write: &[b"\x80"], admin: false }]),
    ("all", &[Role { read: &[b""], write: &[b""], admin: false }]),
    ("reader", &[Role { read: &[b""], write: &[], admin: false }]),
    ("writer", &[Role { read: &[], write: &[b""], admin: false }]),
    ("none", &[]),
    ("admin", &[Role { read: &[], write: &[], admin: true }]),
];

/// The certificates and tokens of further callers. `client` and `unlisted` are not in the users file.
#[rustfmt::skip]
const OTHER_CALLERS: [(&str, &str); 8] = [
    ("", ""), ("operator", ""), ("client", ""), ("", "unlisted"),
    ("operator", "unlisted"), ("operator", "none"), ("client", "shop"), ("all", "binary"),
];

/// Each request has one of these keys, or two neighbors.
#[rustfmt::skip]
const KEYS: Keys = &[
    b"a", b"a/b",                b"a/b/1", b"a/c",
    b"orders", b"orders/1",      b"orders/2", b"prices/1",
    b"inbox/1", b"orders0",      b"\x7f\xfe", b"\x7f\xff",
    b"\x80\xff", b"\x81",        b"\xff", b"\xff\xff\x01",
];

/// Where ranges start and end.
#[rustfmt::skip]
const BORDERS: Keys =
    &[b"", b"a/b", b"a/c", b"orders/", b"orders/5", b"orders0", b"\x7f\xff", b"\x80", b"\x81", b"\xff\xff"];

/// The permissions that a call needs.
#[derive(Clone, Copy)]
enum Needs {
    /// None, and no authentication.
    Nothing,
    Authentication,
    Read(Keys),
    Write(Keys),
    ReadAndWrite(Keys),
    /// To read these keys, and to write at least one prefix.
    ReadAndAnyWrite(Keys),
    AnyWrite,
    /// To read all keys from the first, inclusive, to the second, exclusive.
    ReadRange(&'static [u8], &'static [u8]),
    Admin,
}

/// The roles of a caller, or why it is refused. A token takes precedence over the certificate.
fn roles_of(certificate: &str, token: &str) -> Result<&'static [Role], Code> {
    let in_file = |user: &str| USERS.iter().find(|(name, _)| *name == user).map(|(_, roles)| *roles);
    match (certificate, token) {
        ("", "") => Err(Code::UNAUTHENTICATED),
        ("operator", "") => Ok(EVERYTHING),
        (_, "") => in_file(certificate).ok_or(Code::DENIED),
        _ => in_file(token).ok_or(Code::UNAUTHENTICATED),
    }
}

fn refusal(roles: Result<&[Role], Code>, needs: Needs) -> Option<Code> {
    match (roles, needs) {
        (_, Needs::Nothing) => None,
        (Err(code), _) => Some(code),
        (Ok(roles), _) => (!allow(roles, needs)).then_some(Code::DENIED),
    }
}

fn allow(roles: &[Role], needs: Needs) -> bool {
    let read = |keys: Keys| keys.iter().all(|key| allow_read(roles, key));
    let writes =
        |key: &[u8]| roles.iter().any(|role| role.write.iter().any(|prefix| key.starts_with(prefix)));
    let write = |keys: Keys| keys.iter().all(|key| writes(key));
    let any_write = roles.iter().any(|role| !role.write.is_empty());
    match needs {
        Needs::Nothing | Needs::Authentication => true,
        Needs::Read(keys) => read(keys),
        Needs::Write(keys) => write(keys),
        Needs::ReadAndWrite(keys) => read(keys) && write(keys),
        Needs::ReadAndAnyWrite(keys) => read(keys) && any_write,
        Needs::AnyWrite => any_write,
        Needs::ReadRange(start, end) => {
            is_within(start, end, roles.iter().flat_map(|role| role.read.iter().copied()).collect())
        }
        Needs::Admin => roles.iter().any(|role| role.admin),
    }
}

fn allow_read(roles: &[Role], key: &[u8]) -> bool {
    roles.iter().any(|role| role.read.iter().any(|prefix| key.starts_with(prefix)))
}

/// Whether a range has only keys that begin with one of `prefixes`.
fn is_within(start: &[u8], end: &[u8], mut prefixes: Vec<&[u8]>) -> bool {
    let end = if end.is_empty() { number(b"", 256) + 1 } else { number(end, 0) };
    prefixes.sort_unstable();
    let mut covered_until = None;
    for prefix in prefixes {
        if start.starts_with(prefix) || covered_until.is_some_and(|until| number(prefix, 0) <= until) {
            covered_until = covered_until.max(Some(number(prefix, 256) + 1));
        }
    }
    covered_until.is_some_and(|until| end <= until)
}

/// Converts a key to a 12-digit number in base 257 that sorts like the key. Each digit is a byte plus 1, and `padding`
/// fills the remaining digits.
fn number(key: &[u8], padding: u128) -> u128 {
    (0_usize..12).fold(0_u128, |sum, position| {
        sum * 257 + key.get(position).map_or(padding, |byte| u128::from(*byte) + 1)
    })
}

enum Call {
    Map(Request),
    Pipeline(Request),
    ScanPage(v1::ScanRequest),
    Scan(v1::ScanRequest),
    WatchPage(v1::WatchRequest),
    Watch(v1::WatchRequest),
    Preview(Bytes),
    /// Puts a value of this size.
    Commit(Bytes, usize),
    Maps,
    OpenSession,
    Decode,
    Members,
    Status,
    Overview,
    Summary,
    AddMember,
    RemoveMember,
    Backup,
    Health,
    Reflection,
}

/// All calls and their names. Keep them below 1024: h2 can close a connection after that many early refusals.
fn calls() -> Vec<(String, Call, Needs)> {
    let without_keys = [
        ("OpenSession", Call::OpenSession, Needs::AnyWrite),
        ("Maps", Call::Maps, Needs::Authentication),
        ("Decode", Call::Decode, Needs::Authentication),
        ("Members", Call::Members, Needs::Authentication),
        ("Status", Call::Status, Needs::Authentication),
        ("Overview", Call::Overview, Needs::Authentication),
        ("Summary", Call::Summary, Needs::Authentication),
        ("AddMember", Call::AddMember, Needs::Admin),
        ("RemoveMember", Call::RemoveMember, Needs::Admin),
        ("Backup", Call::Backup, Needs::Admin),
        ("health", Call::Health, Needs::Nothing),
        ("reflection", Call::Reflection, Needs::Authentication),
    ];
    let mut calls = Vec::from(without_keys.map(|(name, call, needs)| (name.to_owned(), call, needs)));
    for start in BORDERS {
        for end in BORDERS {
            for reverse in [false, true] {
                let needs = Needs::ReadRange(start, end);
                let (start, end) = (Bytes::from_static(start), Bytes::from_static(end));
                let name = format!("from {start:?} to {end:?}, reverse: {reverse}");
                let range = v1::ScanRequest { start, end, reverse, ..Default::default() };
                calls.push((format!("ScanPage {name}"), Call::ScanPage(range.clone()), needs));
                calls.push((format!("Scan {name}"), Call::Scan(range), needs));
            }
        }
    }
    for (start, end) in BORDERS.iter().zip(BORDERS.iter().cycle().skip(1)) {
        let needs = Needs::ReadRange(start, end);
        let range = v1::KeyRange { start: Bytes::from_static(start), end: Bytes::from_static(end) };
        let name = format!("from {:?} to {:?}", range.start, range.end);
        let watch = v1::WatchRequest { ranges: vec![range], ..Default::default() };
        calls.push((format!("WatchPage {name}"), Call::WatchPage(watch.clone()), needs));
        calls.push((format!("Watch {name}"), Call::Watch(watch), needs));
    }
    for keys in KEYS.chunks(1).chain(KEYS.chunks(2)) {
        for (name, request, needs) in requests(keys) {
            let name = format!("{name} {:?}", owned(keys));
            calls.push((format!("Pipeline: {name}"), Call::Pipeline(request.clone()), needs));
            calls.push((name, Call::Map(request), needs));
        }
    }
    for keys in KEYS.chunks(1) {
        let key = Bytes::from_static(keys[0]);
        calls.push((format!("Preview {key:?}"), Call::Preview(key.clone()), Needs::Read(keys)));
        calls.push((format!("Commit {key:?}"), Call::Commit(key, 0), Needs::ReadAndWrite(keys)));
    }
    calls
}

fn owned(keys: Keys) -> Vec<Bytes> {
    keys.iter().map(|key| Bytes::from_static(key)).collect()
}

fn entry(key: Bytes) -> v1::PutEntry {
    v1::PutEntry { key, ..Default::default() }
}

/// A put follows each delete, so that later requests find the keys.
fn requests(keys: Keys) -> Vec<(&'static str, Request, Needs)> {
    let get = Request::Get(v1::GetRequest { keys: owned(keys), ..Default::default() });
    let delete = |return_previous| {
        Request::Delete(v1::DeleteRequest { keys: owned(keys), return_previous, ..Default::default() })
    };
    let put = |return_previous| {
        let entries = owned(keys).into_iter().map(entry).collect();
        Request::Put(v1::PutRequest { entries, return_previous, ..Default::default() })
    };
    let txn = |conditions, then, otherwise| {
        Request::Txn(v1::TxnRequest { conditions, then, otherwise, ..Default::default() })
    };
    let condition = |key| v1::Condition { key, expected: Some(Expected::Exists(true)) };
    let conditions = owned(keys).into_iter().map(condition).collect();
    let each = |operation: fn(Bytes) -> Operation| -> Vec<v1::Operation> {
        let operations = owned(keys).into_iter().map(operation);
        operations.map(|operation| v1::Operation { operation: Some(operation) }).collect()
    };
    let gets = || each(Operation::Get);
    let deletes = || each(Operation::Delete);
    let puts = || each(|key| Operation::Put(entry(key)));
    vec![
        ("Get", get, Needs::Read(keys)),
        ("Delete with previous values", delete(true), Needs::ReadAndWrite(keys)),
        ("Delete", delete(false), Needs::Write(keys)),
        ("Put", put(false), Needs::Write(keys)),
        ("Put with previous values", put(true), Needs::ReadAndWrite(keys)),
        ("Txn with conditions", txn(conditions, vec![], vec![]), Needs::ReadAndAnyWrite(keys)),
        ("Txn, then get", txn(vec![], gets(), vec![]), Needs::ReadAndAnyWrite(keys)),
        ("Txn, then delete", txn(vec![], deletes(), vec![]), Needs::ReadAndWrite(keys)),
        ("Txn, then put", txn(vec![], puts(), vec![]), Needs::ReadAndWrite(keys)),
        ("Txn, otherwise get", txn(vec![], vec![], gets()), Needs::ReadAndAnyWrite(keys)),
        ("Txn, otherwise delete", txn(vec![], vec![], deletes()), Needs::ReadAndWrite(keys)),
        ("Txn, otherwise put", txn(vec![], vec![], puts()), Needs::ReadAndWrite(keys)),
    ]
}

#[derive(Debug)]
struct Failed(Code);

impl From<ConnectError> for Failed {
    fn from(error: ConnectError) -> Self {
        Self(code(&error))
    }
}

/// Makes a call. Returns the keys of all entries in the response.
async fn ask(clients: &Clients, call: Call) -> Result<Vec<Bytes>, Failed> {
    let Clients { map, cluster, console, health, .. } = clients;
    let large_keys = || v1::LargeKeysClient::new(clients.transport.0.clone(), clients.transport.1.clone());
    let mut entries: Vec<v1::Entry> = Vec::new();
    match call {
        Call::Preview(key) => {
            let preview = large_keys().preview(v1::PreviewRequest { key, ..Default::default() }).await?;
            entries.extend(preview.into_owned().entry.into_option());
        }
        Call::Commit(key, bytes) => {
            let put = Operation::Put(v1::PutEntry { value: vec![0; bytes].into(), ..entry(key) });
            let then = vec![v1::Operation { operation: Some(put) }];
            large_keys().commit(v1::CommitRequest { then, ..Default::default() }).await?;
        }
        Call::Map(Request::Get(get)) => {
            return returned_keys(Response::Get(map.get(get).await?.into_owned()));
        }
        Call::Map(Request::Put(put)) => {
            return returned_keys(Response::Put(map.put(put).await?.into_owned()));
        }
        Call::Map(Request::Delete(delete)) => {
            return returned_keys(Response::Delete(map.delete(delete).await?.into_owned()));
        }
        Call::Map(Request::DropMap(drop_map)) => {
            return returned_keys(Response::DropMap(map.drop_map(drop_map).await?.into_owned()));
        }
        Call::Maps => map.maps(v1::MapsRequest::default()).await.map(drop)?,
        Call::Map(Request::Txn(txn)) => {
            return returned_keys(Response::Txn(map.txn(txn).await?.into_owned()));
        }
        Call::Pipeline(request) => {
            let mut stream = map.pipeline().await?;
            let tagged = v1::TaggedRequest { request: Some(request), ..Default::default() };
            // If the stream is refused, `message` says why.
            let _refused = stream.send(v1::PipelineRequest { requests: vec![tagged] }).await;
            stream.close_send();
            let message = stream.message().await?.expect("a response").to_owned_message();
            while stream.message().await?.is_some() {}
            return returned_keys(message.responses.into_iter().find_map(|tagged| tagged.response).unwrap());
        }
        Call::ScanPage(range) => entries.extend(map.scan_page(range).await?.into_owned().entries),
        Call::Scan(range) => {
            let mut pages = map.scan(range).await?;
            while let Some(page) = pages.message().await? {
                entries.extend(page.to_owned_message().entries);
            }
        }
        Call::WatchPage(watch) => {
            entries.extend(entries_of(map.watch_page(watch).await?.into_owned()));
        }
        Call::Watch(watch) => {
            let mut messages = map.watch(watch).await?;
            entries.extend(entries_of(messages.message().await?.expect("a message").to_owned_message()));
        }
        Call::OpenSession => map.open_session(v1::OpenSessionRequest::default()).await.map(drop)?,
        Call::Decode => {
            let collections =
                v1::CollectionsClient::new(clients.transport.0.clone(), clients.transport.1.clone());
            collections.decode(v1::DecodeRequest::default()).await?;
        }
        Call::Members => cluster.members(v1::MembersRequest::default()).await.map(drop)?,
        Call::Status => cluster.status(v1::StatusRequest::default()).await.map(drop)?,
        Call::Overview => console.overview(v1::OverviewRequest::default()).await.map(drop)?,
        Call::Summary => {
            let contents = v1::ContentsClient::new(clients.transport.0.clone(), clients.transport.1.clone());
            contents.summary(v1::SummaryRequest::default()).await.map(drop)?;
        }
        Call::AddMember => cluster.add_member(v1::AddMemberRequest::default()).await.map(drop)?,
        Call::RemoveMember => cluster.remove_member(v1::RemoveMemberRequest::default()).await.map(drop)?,
        Call::Backup => {
            let mut parts = cluster.backup(v1::BackupRequest::default()).await?;
            while parts.message().await?.is_some() {}
        }
        Call::Health => health.check(HealthCheckRequest::default()).await.map(drop)?,
        Call::Reflection => {
            let mut responses = crate::reflection::ReflectionStream::open(clients).await.0;
            let message_request = Some(MessageRequest::ListServices(String::new()));
            let request = ServerReflectionRequest { message_request, ..Default::default() };
            let _refused = responses.send(request).await;
            responses.close_send();
            while responses.message().await?.is_some() {}
        }
    }
    Ok(entries.into_iter().map(|entry| entry.key).collect())
}

fn entries_of(message: v1::WatchResponse) -> impl Iterator<Item = v1::Entry> {
    message.changes.into_iter().filter_map(|change| change.entry.into_option())
}

fn returned_keys(response: Response) -> Result<Vec<Bytes>, Failed> {
    let entries: Vec<_> = match response {
        Response::Get(v1::GetResponse { results, .. })
        | Response::Put(v1::PutResponse { previous: results, .. })
        | Response::Delete(v1::DeleteResponse { previous: results, .. }) => {
            results.into_iter().map(|result| result.entry).collect()
        }
        Response::Txn(txn) => {
            txn.results.into_iter().flat_map(|result| [result.entry, result.previous]).collect()
        }
        Response::DropMap(_) => Vec::new(),
        Response::Failure(failure) => return Err(Failed(failure.code.as_known().unwrap())),
    };
    Ok(entries.iter().filter_map(|entry| entry.as_option()).map(|entry| entry.key.clone()).collect())
}

fn users_file(tokens: &[Token]) -> String {
    let list = |prefixes: Keys| {
        let hex = prefixes.iter().map(|prefix| format!("{{ hex = \"{}\" }}", HEXLOWER.encode(prefix)));
        hex.collect::<Vec<_>>().join(", ")
    };
    let mut text = String::new();
    for ((user, roles), token) in USERS.iter().zip(tokens) {
        let names: Vec<_> = (0..roles.len()).map(|number| format!("{user}-{number}")).collect();
        for (name, role) in names.iter().zip(*roles) {
            let (read, write, admin) = (list(role.read), list(role.write), role.admin);
            text += &format!("[roles.{name}]\nread = [{read}]\nwrite = [{write}]\nadmin = {admin}\n");
        }
        text += &format!("[users.{user}]\nroles = {names:?}\ntokens = [\"{}\"]\n", token.hash());
    }
    text
}

async fn connect(server: &TestServer, certificate: &str, token: Option<&Token>) -> Clients {
    let clients = match certificate {
        "" => server.clients_with(server.certificates.without_certificate(), Protocol::Grpc).await.unwrap(),
        _ => server.clients(certificate, Protocol::Grpc).await,
    };
    match token {
        Some(token) => clients.with_token(token.secret_text()),
        None => clients,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_caller_may_do_what_its_roles_allow_and_nothing_else() {
    let users = USERS.iter().map(|(user, _)| *user);
    let names = users.clone().chain(["unlisted"]);
    let tokens: Vec<_> = names.map(|name| Token::generate(name).unwrap()).collect();
    let (server, _users) = with_users(&users_file(&tokens), ClientAuth::Optional).await;
    users.clone().for_each(|user| server.certificates.add_client(user));
    let operator = connect(&server, "operator", None).await;
    let all = v1::PutRequest { entries: owned(KEYS).into_iter().map(entry).collect(), ..Default::default() };
    soon(operator.map.put(all)).await.unwrap();

    let (mut cells, mut entries_returned, mut wrong) = (0, 0, Vec::new());
    for (certificate, token) in users.flat_map(|user| [(user, ""), ("", user)]).chain(OTHER_CALLERS) {
        let shown = tokens.iter().find(|shown| shown.name() == token);
        let clients = connect(&server, certificate, shown).await;
        let roles = roles_of(certificate, token);
        // Concurrent calls share syncs and system calls. No refusal depends on their order.
        let asked = calls()
            .into_iter()
            .map(async |(name, call, needs)| (name, needs, soon(ask(&clients, call)).await));
        let mut responses = stream::iter(asked).buffer_unordered(16);
        while let Some((name, needs, response)) = responses.next().await {
            let expected = refusal(roles, needs);
            let failed = response.as_ref().err().map(|Failed(code)| *code);
            let refused = failed.filter(|code| matches!(code, Code::DENIED | Code::UNAUTHENTICATED));
            let may_read = |key: &Bytes| roles.is_ok_and(|roles| allow_read(roles, key));
            if refused != expected || !response.iter().flatten().all(may_read) {
                wrong.push(format!(
                    "certificate {certificate:?}, token {token:?}: {name}: expected {expected:?}, got {response:?}"
                ));
            }
            entries_returned += response.iter().flatten().count();
            cells += 1;
        }
    }
    let shown = wrong[..wrong.len().min(40)].join("\n");
    assert!(wrong.is_empty(), "{} of {cells} cells differ:\n{shown}", wrong.len());
    assert!(entries_returned > 0, "no response had an entry");

    // Only a user who may write the whole map may exceed the limit of values.
    for (user, is_denied) in [("shop", true), ("all", false)] {
        let clients = connect(&server, user, None).await;
        let response = soon(ask(&clients, Call::Commit("orders/1".into(), (1 << 20) + 1))).await;
        assert_eq!(matches!(response, Err(Failed(Code::DENIED))), is_denied, "{user}: {response:?}");
    }
}
