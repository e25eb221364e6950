//! Checks the settings of a server, for `raftmap config check` and at each start.

use std::net::{IpAddr, SocketAddr};

use raftmap_log::Identity;
use raftmap_node::NodeConfig;
use raftmap_node::startup::read_identity;
use raftmap_node::users::Remarks;

use super::redis_access::PASSWORD_VARIABLE;
use super::security::Checked;
use super::{Failure, Serve};

impl Serve {
    /// Checks whether the server could start, without starting it. Returns the result as text, with notes and warnings
    /// for the administrator.
    pub(crate) fn check(&self) -> Result<(String, Remarks), Failure> {
        Self::check_variables()?;
        self.redis_limits.check(self.redis_listen.is_some())?;
        let warnings = self.settings.check()?;
        let mut remarks = self.security.remarks_on_users()?;
        remarks.warnings.extend(warnings);
        remarks.extend(self.check_redis()?);
        if self.redis_listen.is_some() && self.redis_access.read_password()?.is_some() {
            remarks
                .notes
                .push("the Redis port has a password: it must be the same on all servers".to_owned());
        }
        let node = NodeConfig { data_dir: self.data.clone(), ..self.settings.node_config() };
        remarks.warnings.extend(node.check().map_err(|error| Failure::Usage(error.to_string()))?);
        let startup = self.startup();
        startup.check()?;
        if startup.creates(&self.data) || !self.data.try_exists().unwrap_or(true) {
            let verdict =
                format!("valid; certificates not checked, because {} does not exist", self.data.display());
            return Ok((verdict, remarks));
        }
        let identity = read_identity(&self.data)?;
        let listen = startup.listen_addresses(&identity, [self.peer_listen, self.client_listen])?;
        remarks.extend(self.check_identity(&identity, listen)?.remarks());
        remarks.warnings.extend(self.settings.accept_loss_warning());
        Ok((format!("valid: the data directory belongs to server {}", identity.node()), remarks))
    }

    /// Checks how the settings of the Redis port fit together. clap cannot, because it takes those of a file as defaults.
    pub(super) fn check_redis(&self) -> Result<Remarks, Failure> {
        let (access, mut remarks) = (&self.redis_access, Remarks::default());
        if self.redis_listen.is_none() {
            let settings = [
                ("redis-password-file", access.redis_password_file.is_some()),
                ("redis-plaintext", access.redis_plaintext),
                ("redis-advertise", self.redis_advertise.is_some()),
                ("redis-cluster-enabled", self.redis_cluster_enabled),
            ];
            if let Some((name, _)) = settings.into_iter().find(|(_, is_set)| *is_set) {
                return Err(Failure::Usage(format!("--{name} requires --redis-listen IP:PORT")));
            }
            if access.has_password() {
                remarks.warnings.push(format!("{PASSWORD_VARIABLE} has no effect without --redis-listen"));
            }
        }
        if access.redis_plaintext {
            if self.security.plaintext_needs_password() {
                let mut addresses = self.redis_listen.into_iter().chain(self.redis_sentinel_listen);
                addresses.try_for_each(|address| access.check_protects(address))?;
            }
            remarks
                .notes
                .push("--redis-plaintext: Redis clients send passwords and data unencrypted".to_owned());
        }
        Ok(remarks)
    }

    /// Checks the settings that depend on the data directory: the certificates, and that all ports differ.
    pub(super) fn check_identity(
        &self,
        identity: &Identity,
        [peer, client]: [SocketAddr; 2],
    ) -> Result<Checked, Failure> {
        self.startup().check_identity(identity)?;
        let all = [
            ("client-listen", Some(client)),
            ("peer-listen", Some(peer)),
            ("metrics-listen", self.metrics_listen),
            ("redis-listen", self.redis_listen),
            ("redis-sentinel-listen", self.redis_sentinel_listen),
            ("etcd-listen", self.etcd_listen),
        ];
        let all: Vec<_> = all.into_iter().filter_map(|(name, address)| Some((name, address?))).collect();
        for (index, (name, address)) in all.iter().enumerate() {
            if let Some((other, _)) = all[..index].iter().find(|(_, other)| overlap(*address, *other)) {
                return Err(Failure::Usage(format!(
                    "{name} and {other} use the same port {}: choose another one for {name}",
                    address.port()
                )));
            }
        }
        self.security.check(identity)
    }
}

/// Whether listening on both addresses at the same time is impossible.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |one: IpAddr, other: IpAddr| one.is_unspecified() && (one.is_ipv6() || other.is_ipv4());
    let (a, b) = (one.ip(), other.ip());
    one.port() != 0 && one.port() == other.port() && (a == b || covers(a, b) || covers(b, a))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_addresses_are_detected() {
        let overlaps = |one: &str, other: &str| overlap(one.parse().unwrap(), other.parse().unwrap());
        for (one, other) in
            [("127.0.0.1:7000", "0.0.0.0:7000"), ("[::]:1", "10.0.0.1:1"), ("[::1]:1", "[::1]:1")]
        {
            assert!(overlaps(one, other) && overlaps(other, one), "{one} {other}");
        }
        for (one, other) in [
            ("127.0.0.1:0", "127.0.0.1:0"),
            ("127.0.0.1:1", "127.0.0.1:2"),
            ("127.0.0.1:1", "127.0.0.2:1"),
            ("0.0.0.0:1", "[::1]:1"),
        ] {
            assert!(!overlaps(one, other) && !overlaps(other, one), "{one} {other}");
        }
    }
}
