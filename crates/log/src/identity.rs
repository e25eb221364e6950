//! The identity of a node. `init` writes it once; every handshake includes it.

use std::fmt::Write as _;

use raftmap_raft::{LogIndex, LogPosition, NodeId, Term};

use crate::error::IdentityError;

/// The ID and the addresses of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAddresses {
    /// The ID of the server.
    pub node: NodeId,
    /// The address for other servers.
    pub peer_address: String,
    /// The address for clients.
    pub client_address: String,
}

/// The backup that a cluster was created from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredFrom {
    /// Where the log of the new cluster starts: the last entry in the backup, moved to a higher index.
    pub position: LogPosition,
    /// The digest of the whole backup file.
    pub digest: u128,
}

/// The identity of a node. If a node ID appears with another incarnation, its disk was lost, including votes and
/// entries that it had promised to keep, so the node is refused. Nodes with different initial members belong to
/// different clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    cluster: u128,
    node: NodeId,
    incarnation: u64,
    founding_members: Vec<ServerAddresses>,
    restored_from: Option<RestoredFrom>,
    joined: Option<Joined>,
    has_etcd_trust: bool,
}

/// Addresses for a server that was not an initial member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Joined {
    own: ServerAddresses,
    contacts: Vec<ServerAddresses>,
}

const TITLE: &str = "# Who this raftmap server is. Written once by `raftmap init`; do not change it.\n";
const RESTORED: &str = "restored";
const ETCD_TRUST: &str = "trust = etcd\n";
const MEMBERS_MAX: usize = 1000;
const ADDRESS_BYTES_MAX: usize = 300;

impl Identity {
    /// The latest version of the format. The lowest sufficient one is written, so that older programs can read it.
    pub(crate) const VERSION: u32 = 3;

    /// Creates an identity. `incarnation` must be a new random number for each data directory.
    ///
    /// # Errors
    /// If there are no or too many initial members, one is listed twice, an ID is 0 or an address is invalid.
    pub fn new(
        cluster: u128,
        node: NodeId,
        incarnation: u64,
        mut founding_members: Vec<ServerAddresses>,
    ) -> Result<Self, IdentityError> {
        founding_members.sort_by_key(|member| member.node);
        if !(1..=MEMBERS_MAX).contains(&founding_members.len()) {
            return Err(IdentityError::MemberCount(founding_members.len()));
        }
        if let Some(pair) = founding_members.windows(2).find(|pair| pair[0].node == pair[1].node) {
            return Err(IdentityError::MemberTwice(pair[0].node));
        }
        if node == NodeId(0) || founding_members[0].node == NodeId(0) {
            return Err(IdentityError::NodeZero);
        }
        founding_members.iter().try_for_each(check_addresses)?;
        Ok(Self {
            cluster,
            node,
            incarnation,
            founding_members,
            restored_from: None,
            joined: None,
            has_etcd_trust: false,
        })
    }

    /// Creates the identity of a server that joins an existing cluster, with its own addresses and the current
    /// addresses of other servers.
    ///
    /// # Errors
    /// See [`Self::new`]; also if the server is an initial member or one of its own contacts.
    pub fn joining(
        cluster: u128,
        incarnation: u64,
        own: ServerAddresses,
        founding_members: Vec<ServerAddresses>,
        mut contacts: Vec<ServerAddresses>,
    ) -> Result<Self, IdentityError> {
        let identity = Self::new(cluster, own.node, incarnation, founding_members)?;
        contacts.sort_by_key(|contact| contact.node);
        if contacts.len() > MEMBERS_MAX {
            return Err(IdentityError::MemberCount(contacts.len()));
        }
        let ids: Vec<NodeId> = contacts.iter().map(|contact| contact.node).chain([own.node]).collect();
        if let Some(twice) =
            (1..ids.len()).map(|at| ids[at]).find(|id| ids.iter().filter(|each| *each == id).count() > 1)
        {
            return Err(IdentityError::MemberTwice(twice));
        }
        if identity.founding_members.iter().any(|member| member.node == own.node) {
            return Err(IdentityError::MemberTwice(own.node));
        }
        contacts.iter().chain([&own]).try_for_each(check_addresses)?;
        Ok(Self { joined: Some(Joined { own, contacts }), ..identity })
    }

    /// This server's own addresses.
    pub fn own(&self) -> Option<&ServerAddresses> {
        let founder = self.founding_members.iter().find(|member| member.node == self.node);
        founder.or(self.joined.as_ref().map(|joined| &joined.own))
    }

    /// The addresses of all servers, including this one, at the time of `init`. If there are two for a server, the
    /// later one is current.
    pub fn addresses(&self) -> impl Iterator<Item = &ServerAddresses> {
        let joined = self.joined.iter().flat_map(|joined| joined.contacts.iter().chain([&joined.own]));
        self.founding_members.iter().chain(joined)
    }

    /// Adds the backup that the cluster was created from.
    pub fn restored(self, from: RestoredFrom) -> Self {
        Self { restored_from: Some(from), ..self }
    }

    /// Makes it a server of a cluster that trusts certificates as etcd does. All members must agree on that.
    pub fn with_etcd_trust(self) -> Self {
        Self { has_etcd_trust: true, ..self }
    }

    /// See [`Self::with_etcd_trust`].
    pub fn has_etcd_trust(&self) -> bool {
        self.has_etcd_trust
    }

    /// The backup that the cluster was created from, if any.
    pub fn restored_from(&self) -> Option<RestoredFrom> {
        self.restored_from
    }

    /// The ID of the cluster; the same on all nodes.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// The ID of this node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The random number of this data directory.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The initial members, in the order of their IDs.
    pub fn founding_members(&self) -> &[ServerAddresses] {
        &self.founding_members
    }

    /// An XXH3 hash (128 bits) of the lines in [`Self::to_text`] that describe the initial members, the restored
    /// backup and the kind of trust. It is the same on all nodes of a cluster.
    pub fn founding_hash(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128(self.founding_lines().as_bytes())
    }

    fn founding_lines(&self) -> String {
        let trust = if self.has_etcd_trust { ETCD_TRUST } else { "" };
        lines("member", &self.founding_members) + &self.restored_line() + trust
    }

    /// The text of the identity file.
    pub fn to_text(&self) -> String {
        let plain = self.joined.is_none() && self.restored_from.is_none();
        let version = if self.has_etcd_trust {
            Self::VERSION
        } else if plain {
            1
        } else {
            2
        };
        let mut text = format!(
            "{TITLE}version = {version}\ncluster = {:032x}\nnode = {}\nincarnation = {:016x}\n{}",
            self.cluster,
            self.node,
            self.incarnation,
            self.founding_lines()
        );
        if let Some(Joined { own, contacts }) = &self.joined {
            text.push_str(&lines("own", [own]));
            text.push_str(&lines("contact", contacts));
        }
        let checksum = crc32c::crc32c(text.as_bytes());
        writeln!(text, "checksum = {checksum:08x}").expect("writing to a string cannot fail");
        text
    }

    /// Parses the output of [`Self::to_text`]. Any other text is refused.
    ///
    /// # Errors
    /// If the checksum is wrong, the version is unknown, or this version would not write the same text.
    pub fn parse(text: &str) -> Result<Self, IdentityError> {
        let body_len = text.rfind("checksum = ").ok_or(IdentityError::Checksum)?;
        let (body, last_line) = text.split_at(body_len);
        if last_line != format!("checksum = {:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return Err(IdentityError::Checksum);
        }
        let mut lines =
            Lines { rest: body.strip_prefix(TITLE).ok_or(IdentityError::Malformed(1))?, number: 1 };
        let version = lines.number("version", 10)?;
        if !(1..=u128::from(Self::VERSION)).contains(&version) {
            return Err(IdentityError::UnknownVersion(u32::try_from(version).unwrap_or(u32::MAX)));
        }
        let cluster = lines.number("cluster", 16)?;
        let node = NodeId(lines.number_u64("node", 10)?);
        let incarnation = lines.number_u64("incarnation", 16)?;
        let mut members = Vec::new();
        while lines.rest.starts_with("member = ") {
            members.push(lines.member("member")?);
        }
        let restored_from =
            if lines.rest.starts_with(RESTORED) { Some(lines.restored_from()?) } else { None };
        let has_etcd_trust = lines.rest.starts_with(ETCD_TRUST) && lines.value("trust").is_ok();
        let identity = if lines.rest.is_empty() {
            Self::new(cluster, node, incarnation, members)?
        } else {
            let own = lines.member("own")?;
            let mut contacts = Vec::new();
            while !lines.rest.is_empty() {
                contacts.push(lines.member("contact")?);
            }
            Self::joining(cluster, incarnation, own, members, contacts)?
        };
        let identity = Self { restored_from, has_etcd_trust, ..identity };
        if identity.to_text() == text { Ok(identity) } else { Err(IdentityError::Malformed(lines.number)) }
    }

    fn restored_line(&self) -> String {
        self.restored_from.map_or_else(String::new, |RestoredFrom { position, digest }| {
            format!("{RESTORED} = {} {} {digest:032x}\n", position.index, position.term)
        })
    }
}

fn lines<'a>(name: &str, members: impl IntoIterator<Item = &'a ServerAddresses>) -> String {
    let line = |member: &ServerAddresses| {
        format!("{name} = {} {} {}\n", member.node, member.peer_address, member.client_address)
    };
    members.into_iter().map(line).collect()
}

fn check_addresses(member: &ServerAddresses) -> Result<(), IdentityError> {
    if member.node == NodeId(0) {
        return Err(IdentityError::NodeZero);
    }
    [&member.peer_address, &member.client_address]
        .into_iter()
        .try_for_each(|address| check_address(member.node, address))
}

fn check_address(node: NodeId, address: &str) -> Result<(), IdentityError> {
    let fits = (1..=ADDRESS_BYTES_MAX).contains(&address.len());
    if fits && address.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"') {
        return Ok(());
    }
    Err(IdentityError::Address { node, address: address.to_owned() })
}

/// The remaining text of an identity.
struct Lines<'a> {
    rest: &'a str,
    number: usize,
}

impl<'a> Lines<'a> {
    fn value(&mut self, key: &str) -> Result<&'a str, IdentityError> {
        self.number += 1;
        let malformed = IdentityError::Malformed(self.number);
        let (line, rest) = self.rest.split_once('\n').ok_or(malformed.clone())?;
        self.rest = rest;
        line.strip_prefix(key).and_then(|line| line.strip_prefix(" = ")).ok_or(malformed)
    }

    fn number(&mut self, key: &str, radix: u32) -> Result<u128, IdentityError> {
        let value = self.value(key)?;
        u128::from_str_radix(value, radix).map_err(|_| IdentityError::Malformed(self.number))
    }

    fn number_u64(&mut self, key: &str, radix: u32) -> Result<u64, IdentityError> {
        u64::try_from(self.number(key, radix)?).map_err(|_| IdentityError::Malformed(self.number))
    }

    /// The three words of the next value.
    fn words(&mut self, key: &str) -> Result<[&'a str; 3], IdentityError> {
        let words: Vec<_> = self.value(key)?.split(' ').collect();
        words.try_into().map_err(|_| IdentityError::Malformed(self.number))
    }

    fn restored_from(&mut self) -> Result<RestoredFrom, IdentityError> {
        let [index, term, digest] = self.words(RESTORED)?;
        let malformed = IdentityError::Malformed(self.number);
        let number = |text: &str| text.parse::<u64>().map_err(|_| malformed.clone());
        Ok(RestoredFrom {
            position: LogPosition { term: Term(number(term)?), index: LogIndex(number(index)?) },
            digest: u128::from_str_radix(digest, 16).map_err(|_| malformed.clone())?,
        })
    }

    fn member(&mut self, key: &str) -> Result<ServerAddresses, IdentityError> {
        let [node, peer, client] = self.words(key)?;
        Ok(ServerAddresses {
            node: NodeId(node.parse().map_err(|_| IdentityError::Malformed(self.number))?),
            peer_address: peer.to_owned(),
            client_address: client.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(id: u64) -> ServerAddresses {
        ServerAddresses {
            node: NodeId(id),
            peer_address: format!("host-{id}.example:7001"),
            client_address: format!("[fd00::{id}]:7000"),
        }
    }

    fn identity() -> Identity {
        Identity::new(0xFACE, NodeId(2), 0xBEEF, vec![member(3), member(1), member(2)]).unwrap()
    }

    #[test]
    fn the_text_can_be_read_by_a_person() {
        let text = identity().to_text();
        let (body, checksum) = text.split_at(text.rfind("checksum").unwrap());
        assert_eq!(
            body,
            "# Who this raftmap server is. Written once by `raftmap init`; do not change it.\n\
             version = 1\n\
             cluster = 0000000000000000000000000000face\n\
             node = 2\n\
             incarnation = 000000000000beef\n\
             member = 1 host-1.example:7001 [fd00::1]:7000\n\
             member = 2 host-2.example:7001 [fd00::2]:7000\n\
             member = 3 host-3.example:7001 [fd00::3]:7000\n"
        );
        assert_eq!(checksum, format!("checksum = {:08x}\n", crc32c::crc32c(body.as_bytes())));
        assert_eq!(Identity::parse(&text), Ok(identity()));
    }

    #[test]
    fn the_founding_hash_depends_only_on_the_initial_members() {
        let hash = identity().founding_hash();
        let other = |members| Identity::new(1, NodeId(9), 1, members).unwrap().founding_hash();
        assert_eq!(other(vec![member(1), member(2), member(3)]), hash);
        assert_ne!(other(vec![member(1), member(2)]), hash);
        let moved = ServerAddresses { peer_address: "host-9.example:7001".to_owned(), ..member(3) };
        assert_ne!(other(vec![member(1), member(2), moved]), hash);
    }

    fn restored() -> Identity {
        let position = LogPosition { term: Term(3), index: LogIndex(70) };
        identity().restored(RestoredFrom { position, digest: 0xAB })
    }

    #[test]
    fn the_restored_backup_is_part_of_the_founding_hash() {
        let text = restored().to_text();
        assert!(text.contains("\nversion = 2\n"), "{text}");
        let line = "\nrestored = 70 3 000000000000000000000000000000ab\nchecksum";
        assert!(text.contains(line), "{text}");
        assert_eq!(Identity::parse(&text), Ok(restored()));
        let hash = restored().founding_hash();
        assert_ne!(hash, identity().founding_hash(), "one is restored, the other is not");
        let from = restored().restored_from().unwrap();
        let other = |from| identity().restored(from).founding_hash();
        assert_eq!(other(from), hash);
        assert_ne!(other(RestoredFrom { digest: 0xAC, ..from }), hash);
        let position = LogPosition { index: LogIndex(71), ..from.position };
        assert_ne!(other(RestoredFrom { position, ..from }), hash);
    }

    #[test]
    fn a_joining_server_stores_initial_members_contacts_and_its_own_addresses() {
        let joining =
            |own, contacts| Identity::joining(0xFACE, 0xBEEF, member(own), vec![member(1)], contacts);
        let identity = joining(4, vec![member(3), member(2)]).unwrap();
        let text = identity.to_text();
        assert!(text.contains("version = 2\n"), "{text}");
        assert!(
            text.contains(
                "member = 1 host-1.example:7001 [fd00::1]:7000\n\
                 own = 4 host-4.example:7001 [fd00::4]:7000\n\
                 contact = 2 host-2.example:7001 [fd00::2]:7000\n\
                 contact = 3 host-3.example:7001 [fd00::3]:7000\n"
            ),
            "{text}"
        );
        assert_eq!(Identity::parse(&text), Ok(identity.clone()));
        assert_eq!(identity.own(), Some(&member(4)));
        assert_eq!(identity.addresses().map(|member| member.node.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
        let founder = Identity::new(0xFACE, NodeId(1), 1, vec![member(1)]).unwrap();
        assert_eq!(founder.founding_hash(), identity.founding_hash(), "the initial members are the same");
        assert_eq!(founder.own(), Some(&member(1)));
        assert_eq!(joining(1, vec![]), Err(IdentityError::MemberTwice(NodeId(1))));
        assert_eq!(joining(4, vec![member(4)]), Err(IdentityError::MemberTwice(NodeId(4))));
        assert_eq!(joining(4, vec![member(0)]), Err(IdentityError::NodeZero));
        // The server joins a cluster that was restored from a backup.
        let from = restored().restored_from().unwrap();
        let (founder, later) = (founder.restored(from), identity.restored(from));
        assert_eq!(Identity::parse(&later.to_text()), Ok(later.clone()));
        assert_eq!(founder.founding_hash(), later.founding_hash());
    }

    #[test]
    fn invalid_identities_are_refused() {
        let new = |node, members| Identity::new(1, NodeId(node), 1, members);
        assert_eq!(new(1, vec![]), Err(IdentityError::MemberCount(0)));
        assert_eq!(new(1, (1..=1001).map(member).collect()), Err(IdentityError::MemberCount(1001)));
        assert_eq!(new(1, vec![member(1), member(2), member(1)]), Err(IdentityError::MemberTwice(NodeId(1))));
        assert_eq!(new(0, vec![member(1)]), Err(IdentityError::NodeZero));
        assert_eq!(new(1, vec![member(0)]), Err(IdentityError::NodeZero));
        for address in ["", "a b", "a\n", "\"a\"", "ä", &"a".repeat(301)] {
            let bad = ServerAddresses { client_address: address.to_owned(), ..member(1) };
            assert!(matches!(new(1, vec![bad]), Err(IdentityError::Address { .. })), "{address:?}");
        }
    }

    #[test]
    fn only_the_exact_text_is_accepted() {
        let resealed = |change: &dyn Fn(&str) -> String| {
            let text = identity().to_text();
            let mut body = change(&text[..text.rfind("checksum").unwrap()]);
            let checksum = crc32c::crc32c(body.as_bytes());
            body.push_str(&format!("checksum = {checksum:08x}\n"));
            Identity::parse(&body)
        };
        assert_eq!(resealed(&str::to_owned), Ok(identity()));
        for version in [0, 4] {
            let changed = resealed(&|text| text.replace("version = 1", &format!("version = {version}")));
            assert_eq!(changed, Err(IdentityError::UnknownVersion(version)));
        }
        let line = "restored = 70 3 000000000000000000000000000000ab\n";
        let version_2 = |text: &str| text.replace("version = 1", "version = 2");
        assert_eq!(resealed(&|text| version_2(text) + line), Ok(restored()));
        let malformed: [&dyn Fn(&str) -> String; 11] = [
            &version_2,
            &|text| format!("{text}{line}"),
            &|text| version_2(text) + line + line,
            &|text| version_2(text) + &line.replace("70", "070"),
            &|text| version_2(text).replace("member = 3", &format!("{line}member = 3")),
            &|text| text.replace("# Who", "# who"),
            &|text| text.replace("node = 2", "node = +2"),
            &|text| text.replace("node = 2", "node = 02"),
            &|text| text.replace("0000face", "0000FACE"),
            &|text| format!("{text}member = 4 a\n"),
            &|text| format!("{text}extra = 1\n"),
        ];
        for (nth, change) in malformed.into_iter().enumerate() {
            assert!(matches!(resealed(change), Err(IdentityError::Malformed(_))), "change {nth}");
        }
    }

    proptest! {
        #[test]
        fn any_changed_byte_is_detected(at in 0usize..300, byte: u8) {
            let mut text = identity().to_text().into_bytes();
            let at = at % text.len();
            prop_assume!(text[at] != byte);
            text[at] = byte;
            if let Ok(text) = String::from_utf8(text) {
                prop_assert_eq!(Identity::parse(&text), Err(IdentityError::Checksum));
            }
        }

        #[test]
        fn random_text_never_panics(text in "[ -~\n]{0,400}") {
            prop_assert!(Identity::parse(&text).is_err());
        }
    }
}
