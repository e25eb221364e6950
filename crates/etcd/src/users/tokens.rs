//! The tokens of replicated users. Any server can check one, and none stores it.
//!
//! A token is `NAME.GENERATION.ISSUED.MAC`. As in etcd, it expires when a server has not seen it for its time to live,
//! so that clients which cannot log in again keep working while they are active.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use aws_lc_rs::hmac;
use data_encoding::BASE64URL_NOPAD;
use raftmap_node::front::Login;
use raftmap_state::locked;

/// The most tokens whose last use is remembered. Further ones expire by the time at which they were issued.
const REMEMBERED_MAX: usize = 1 << 16;

pub(crate) struct Tokens {
    ttl_ms: u64,
    /// Whether use extends the life of a token. That is not so for etcd's JWT.
    is_extended: bool,
    /// When tokens were last used, by their MACs.
    used_ms: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    by_mac: HashMap<Vec<u8>, u64>,
    /// When expired ones are removed next.
    sweep_at_ms: u64,
}

impl Tokens {
    pub(crate) fn new(ttl: Duration, is_extended: bool) -> Self {
        Self {
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            is_extended,
            used_ms: Mutex::default(),
        }
    }

    pub(crate) fn issue(key: &[u8], name: &str, password_generation: u64, now_ms: u64) -> String {
        let signed = format!("{}.{password_generation}.{now_ms}", BASE64URL_NOPAD.encode(name.as_bytes()));
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
        format!("{signed}.{}", BASE64URL_NOPAD.encode(mac.as_ref()))
    }

    /// The user of a token, unless that is forged or has expired.
    pub(crate) fn check(&self, key: &[u8], token: &str, now_ms: u64) -> Option<Login> {
        let (signed, mac) = token.rsplit_once('.')?;
        let mac = BASE64URL_NOPAD.decode(mac.as_bytes()).ok()?;
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes(), &mac).ok()?;
        let mut parts = signed.split('.');
        let name = String::from_utf8(BASE64URL_NOPAD.decode(parts.next()?.as_bytes()).ok()?).ok()?;
        let (generation, issued_ms) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        self.note_use(mac, issued_ms, now_ms).then_some(Login { name, password_generation: Some(generation) })
    }

    /// Returns whether the token is still valid.
    fn note_use(&self, mac: Vec<u8>, issued_ms: u64, now_ms: u64) -> bool {
        let is_recent = |time_ms: u64| now_ms.saturating_sub(time_ms) < self.ttl_ms;
        let mut used = locked(&self.used_ms);
        if now_ms >= used.sweep_at_ms {
            used.by_mac.retain(|_, used_ms| is_recent(*used_ms));
            used.sweep_at_ms = now_ms.saturating_add(self.ttl_ms / 4);
        }
        let last_ms = used.by_mac.get(&mac).copied();
        let is_valid = is_recent(last_ms.unwrap_or(issued_ms));
        if is_valid && self.is_extended && (last_ms.is_some() || used.by_mac.len() < REMEMBERED_MAX) {
            used.by_mac.insert(mac, now_ms);
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lives_while_it_is_used() {
        let (tokens, token) =
            (Tokens::new(Duration::from_secs(10), true), Tokens::issue(b"key", "a.b", 7, 1_000));
        let login = Some(Login { name: "a.b".to_owned(), password_generation: Some(7) });
        for now_ms in [1_000, 10_999, 20_000, 29_000] {
            assert_eq!(tokens.check(b"key", &token, now_ms), login);
        }
        assert_eq!(tokens.check(b"key", &token, 39_000), None);
        assert_eq!(Tokens::new(Duration::from_secs(10), true).check(b"key", &token, 11_000), None);
    }

    #[test]
    fn use_does_not_extend_a_fixed_life() {
        let (tokens, token) = (Tokens::new(Duration::from_secs(10), false), Tokens::issue(b"key", "a", 7, 0));
        assert_eq!(
            [9_999, 10_000].map(|now_ms| tokens.check(b"key", &token, now_ms).is_some()),
            [true, false]
        );
    }

    #[test]
    fn a_changed_token_or_key_is_refused() {
        let (tokens, token) =
            (Tokens::new(Duration::from_secs(10), true), Tokens::issue(b"key", "user", 7, 0));
        assert_eq!(tokens.check(b"other", &token, 0), None);
        assert_eq!(tokens.check(b"key", &token.replace(".7.", ".8."), 0), None);
        assert_eq!(tokens.check(b"key", "", 0), None);
    }
}
