//! Users and roles as [records](Records), and the rules for changing them. This is pure: a change is computed from the
//! current records, and applies only if no other change came in between.
//!
//! | key | value |
//! |---|---|
//! | `users` | u8: whether authentication is enabled; u64: the number of changes, which etcd calls the auth revision |
//! | `user/NAME` | u64: the auth revision that set its password; the message `User` |
//! | `role/NAME` | the message `Role` |
//! | `token-key` | the key of the MAC in tokens; made at the first login |

use buffa::Message;
use bytes::Bytes;
use raftmap_etcd_proto::authpb::permission::Type;
use raftmap_etcd_proto::authpb::{Permission, Role, User};
use raftmap_etcd_proto::etcdserverpb as pb;
use raftmap_node::users::{Prefixes, Rights};
use raftmap_state::{KeyRange, Records, RecordsChange};

use crate::error::{self, Error, Status, refused};

/// The name of the role with all rights, and of the user that must have it.
pub(crate) const ROOT: &str = "root";
pub(crate) const TOKEN_KEY: &[u8] = b"token-key";
const USER: &[u8] = b"user/";
const ROLE: &[u8] = b"role/";

/// The most users, and the most roles. Deleting a role changes all its users in one log entry.
const ACCOUNTS_MAX: usize = 8192;

const NO_SUCH_USER: Error = refused("etcdserver: user name not found");
const NO_SUCH_ROLE: Error = refused("etcdserver: role name not found");
const INVALID_CHANGE: Error = Error::new(Status::InvalidArgument, "etcdserver: invalid auth management");

/// A change of users or roles.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Enable,
    Disable,
    AddUser(User),
    DeleteUser(String),
    /// The password is hashed.
    SetPassword {
        user: String,
        password: Bytes,
    },
    GrantRole(pb::AuthUserGrantRoleRequest),
    RevokeRole(pb::AuthUserRevokeRoleRequest),
    AddRole(String),
    DeleteRole(String),
    Grant(pb::AuthRoleGrantPermissionRequest),
    Revoke(pb::AuthRoleRevokePermissionRequest),
}

/// A user as it is stored.
pub(crate) struct Account {
    /// Tokens name it, and are void once it changes.
    pub(crate) password_generation: u64,
    pub(crate) user: User,
}

impl Account {
    pub(crate) fn record(&self) -> (Vec<u8>, Vec<u8>) {
        let value = [&self.password_generation.to_le_bytes()[..], &self.user.encode_to_vec()].concat();
        ([USER, &self.user.name].concat(), value)
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (generation, user) = value.split_first_chunk()?;
        Some(Self {
            password_generation: u64::from_le_bytes(*generation),
            user: User::decode_from_slice(user).ok()?,
        })
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.user.roles.iter().any(|own| own == role)
    }
}

pub(crate) fn role_record(role: &Role) -> (Vec<u8>, Vec<u8>) {
    ([ROLE, &role.name].concat(), role.encode_to_vec())
}

pub(crate) fn head_record(is_enabled: bool, revision: u64) -> (Vec<u8>, Vec<u8>) {
    (Records::USERS.to_vec(), [&[is_enabled.into()][..], &revision.to_le_bytes()].concat())
}

/// The users and roles in some records.
#[derive(Clone, Copy)]
pub(crate) struct Accounts<'a>(pub(crate) &'a Records);

impl<'a> Accounts<'a> {
    pub(crate) fn is_enabled(self) -> bool {
        self.0.get(Records::USERS).is_some_and(|head| head.first() == Some(&1))
    }

    /// As in etcd, it starts at 1.
    pub(crate) fn revision(self) -> u64 {
        self.0
            .get(Records::USERS)
            .and_then(|head| head.last_chunk())
            .map_or(1, |bytes| u64::from_le_bytes(*bytes))
    }

    pub(crate) fn user(self, name: &str) -> Result<Account, Error> {
        self.0
            .get(&[USER, name.as_bytes()].concat())
            .and_then(|value| Account::decode(value))
            .ok_or(NO_SUCH_USER)
    }

    pub(crate) fn role(self, name: &str) -> Result<Role, Error> {
        let value = self.0.get(&[ROLE, name.as_bytes()].concat());
        value.and_then(|value| Role::decode_from_slice(value).ok()).ok_or(NO_SUCH_ROLE)
    }

    pub(crate) fn users(self) -> impl Iterator<Item = Account> + 'a {
        self.0.below(USER).filter_map(|(_, value)| Account::decode(value))
    }

    pub(crate) fn roles(self) -> impl Iterator<Item = Role> + 'a {
        self.0.below(ROLE).filter_map(|(_, value)| Role::decode_from_slice(value).ok())
    }

    /// The rights that a role gives.
    pub(crate) fn rights_of(self, role: &str) -> Rights {
        if role == ROOT {
            return Rights::everything();
        }
        let permissions = self.role(role).map(|role| role.key_permission).unwrap_or_default();
        let keys = |wanted: Type| {
            let given =
                permissions.iter().filter(|it| it.perm_type == wanted || it.perm_type == Type::READWRITE);
            Prefixes::of_ranges(given.filter_map(range_of).collect())
        };
        Rights::of_etcd(keys(Type::READ), keys(Type::WRITE))
    }

    /// What to write for a change. It is empty if all is as wanted.
    pub(crate) fn plan(self, change: &Change) -> Result<RecordsChange, Error> {
        let mut plan = Plan { accounts: self, records: RecordsChange::default() };
        let is_enabled = match change {
            Change::Enable => true,
            Change::Disable => false,
            _ => self.is_enabled(),
        };
        plan.add(change)?;
        if !plan.records.is_empty() || is_enabled != self.is_enabled() {
            // Enabling is the one change that etcd does not count.
            plan.set(head_record(is_enabled, self.revision() + u64::from(!matches!(change, Change::Enable))));
        }
        plan.records.if_unchanged(self.0, Records::USERS);
        Ok(plan.records)
    }
}

/// The keys of a permission; `None` if it is invalid.
fn range_of(Permission { key, range_end, .. }: &Permission) -> Option<KeyRange> {
    let end = match &range_end[..] {
        _ if key.is_empty() => return None,
        [] => [key, &[0][..]].concat().into(),
        [0] => Bytes::new(),
        _ => Some(range_end.clone()).filter(|end| key < end)?,
    };
    // No key is below a single zero byte.
    Some(KeyRange { start: if key[..] == [0] { Bytes::new() } else { key.clone() }, end })
}

struct Plan<'a> {
    accounts: Accounts<'a>,
    records: RecordsChange,
}

impl Plan<'_> {
    fn set(&mut self, (key, value): (Vec<u8>, Vec<u8>)) {
        self.records.set(key, value);
    }

    fn add(&mut self, change: &Change) -> Result<(), Error> {
        let accounts = self.accounts;
        let keeps_root = |names: &[&String]| accounts.is_enabled() && names.iter().all(|name| *name == ROOT);
        match change {
            Change::Enable => {
                let root =
                    accounts.user(ROOT).map_err(|_| refused("etcdserver: root user does not exist"))?;
                if !root.has_role(ROOT) {
                    return Err(refused("etcdserver: root user does not have root role"));
                }
            }
            Change::Disable if accounts.0.get(TOKEN_KEY).is_some() => self.records.delete(TOKEN_KEY),
            Change::Disable => {}
            Change::DeleteUser(name) | Change::DeleteRole(name) if keeps_root(&[name]) => {
                return Err(INVALID_CHANGE);
            }
            Change::RevokeRole(it) if keeps_root(&[&it.name, &it.role]) => return Err(INVALID_CHANGE),
            Change::AddUser(user) => {
                self.check_new(
                    USER,
                    &user.name,
                    [error::NO_USER, refused("etcdserver: user name already exists")],
                )?;
                self.set(Account { password_generation: accounts.revision(), user: user.clone() }.record());
            }
            Change::DeleteUser(name) => self.records.delete(accounts.user(name)?.record().0),
            Change::SetPassword { user, password } => {
                let mut user = accounts.user(user)?.user;
                user.password = if user.options.no_password { Bytes::new() } else { password.clone() };
                self.set(Account { password_generation: accounts.revision(), user }.record());
            }
            Change::GrantRole(request) => self.grant_role(accounts.user(&request.user)?, &request.role)?,
            Change::RevokeRole(pb::AuthUserRevokeRoleRequest { name, role }) => {
                let account = Some(accounts.user(name)?).filter(|account| account.has_role(role));
                self.revoke_role(
                    account.ok_or(refused("etcdserver: role is not granted to the user"))?,
                    role,
                );
            }
            Change::AddRole(name) => {
                let empty = Error::new(Status::InvalidArgument, "etcdserver: role name is empty");
                self.check_new(
                    ROLE,
                    name.as_bytes(),
                    [empty, refused("etcdserver: role name already exists")],
                )?;
                self.set(role_record(&Role { name: name.clone().into(), key_permission: Vec::new() }));
            }
            Change::DeleteRole(name) => {
                self.records.delete(role_record(&accounts.role(name)?).0);
                accounts
                    .users()
                    .filter(|it| it.has_role(name))
                    .for_each(|account| self.revoke_role(account, name));
            }
            Change::Grant(request) => self.grant(&request.name, request.perm.as_option())?,
            Change::Revoke(pb::AuthRoleRevokePermissionRequest { role, key, range_end }) => {
                let mut role = accounts.role(role)?;
                // A role from etcd can have the same range more than once.
                let revoked =
                    role.key_permission.extract_if(.., |it| (&it.key, &it.range_end) == (key, range_end));
                if revoked.count() == 0 {
                    return Err(refused("etcdserver: permission is not granted to the role"));
                }
                self.set(role_record(&role));
            }
        }
        Ok(())
    }

    fn check_new(&self, kind: &[u8], name: &[u8], [empty, exists]: [Error; 2]) -> Result<(), Error> {
        let records = self.accounts.0;
        match () {
            () if name.is_empty() => Err(empty),
            () if records.get(&[kind, name].concat()).is_some() => Err(exists),
            () if records.below(kind).count() < ACCOUNTS_MAX => Ok(()),
            () => Err(Error::invalid(format!("a cluster can have {ACCOUNTS_MAX} users, and as many roles"))),
        }
    }

    fn grant_role(&mut self, mut account: Account, role: &String) -> Result<(), Error> {
        if role != ROOT {
            self.accounts.role(role)?;
        }
        if let Err(place) = account.user.roles.binary_search(role) {
            account.user.roles.insert(place, role.clone());
            self.set(account.record());
        }
        Ok(())
    }

    fn revoke_role(&mut self, mut account: Account, role: &str) {
        account.user.roles.retain(|own| own != role);
        self.set(account.record());
    }

    fn grant(&mut self, role: &str, permission: Option<&Permission>) -> Result<(), Error> {
        let new =
            permission.ok_or(Error::new(Status::InvalidArgument, "etcdserver: permission not given"))?;
        range_of(new).and(new.perm_type.as_known()).ok_or(INVALID_CHANGE)?;
        let mut role = self.accounts.role(role)?;
        role.key_permission.retain(|old| (&old.key, &old.range_end) != (&new.key, &new.range_end));
        let place = role.key_permission.partition_point(|old| old.key <= new.key);
        role.key_permission.insert(place, new.clone());
        self.set(role_record(&role));
        Ok(())
    }
}
