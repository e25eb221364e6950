//! Tokens, by which users without a certificate authenticate.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, rand};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};

use crate::tls::identity::{NameError, check_name};

const SCHEME: &str = "raftmap";

/// The prefix of each token, by which leaked ones can be found in repositories and logs.
pub(super) const PREFIX: &str = "raftmap~";

/// Separates the parts of a token. It is allowed in the header that contains the token, but not in names.
const SEPARATOR: char = '~';

const SECRET_BYTES: usize = 32;

const HASH_SCHEME: &str = "sha256:";

const HASH_BYTES: usize = 32;

/// Length of the secret part in base64.
const SECRET_DIGITS: usize = (SECRET_BYTES * 8).div_ceil(6);

/// Removes anything that may be the secret part of a token.
pub(super) fn without_secrets(text: &str) -> String {
    let is_not_base64 = |letter: char| !(letter.is_ascii_alphanumeric() || letter == '-' || letter == '_');
    let shown = |piece: &str| {
        let word = piece.trim_end_matches(is_not_base64);
        if word.len() < SECRET_DIGITS {
            piece.to_owned()
        } else {
            format!("(hidden){}", &piece[word.len()..])
        }
    };
    text.split_inclusive(is_not_base64).map(shown).collect()
}

/// A secret with the name of its user: `raftmap~NAME~SECRET`. The secret part has 256 random bits. A token is never
/// stored or logged.
#[derive(Clone)]
pub struct Token {
    name: String,
    text: String,
}

/// The part of a token that servers store: its SHA-256, written as `sha256:` and 64 hexadecimal digits. No slow hash
/// function is needed, because tokens are random and cannot be guessed.
#[derive(Clone)]
pub struct TokenHash([u8; HASH_BYTES]);

/// Why a token or token hash is invalid. The message does not repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error("a token has the form raftmap~NAME~SECRET, as `raftmap token` prints it")]
    Form,
    /// The text is not a token hash.
    #[error("a token hash is sha256: and 64 hexadecimal digits, as `raftmap token` prints it")]
    HashForm,
    /// The operating system provides no random numbers.
    #[error("cannot read random numbers")]
    NoRandomness,
}

impl Token {
    /// Generates a new token.
    ///
    /// # Errors
    /// Fails if `name` is invalid, or if there are no random numbers.
    pub fn generate(name: &str) -> Result<Self, NewTokenError> {
        let mut secret = [0; SECRET_BYTES];
        rand::fill(&mut secret).map_err(|_| TokenError::NoRandomness)?;
        let name = check_name(name)?;
        let text = format!("{SCHEME}{SEPARATOR}{name}{SEPARATOR}{}", BASE64URL_NOPAD.encode(&secret));
        Ok(Self { name, text })
    }

    /// The name of its user, which is not verified.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The token itself.
    pub fn secret_text(&self) -> &str {
        &self.text
    }

    /// The hash for the users file.
    pub fn hash(&self) -> TokenHash {
        let digest = digest::digest(&digest::SHA256, self.text.as_bytes());
        let mut hash = [0; HASH_BYTES];
        hash.copy_from_slice(digest.as_ref());
        TokenHash(hash)
    }
}

/// Why a token cannot be generated.
#[derive(Debug, thiserror::Error)]
pub enum NewTokenError {
    /// The name of the user is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// There are no random numbers.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// Ignores white space around the token, such as the line end of the file or secret that it was read from.
impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let mut parts = text.split(SEPARATOR);
        let (Some(SCHEME), Some(name), Some(secret), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(TokenError::Form);
        };
        let secret = BASE64URL_NOPAD.decode(secret.as_bytes()).map_err(|_| TokenError::Form)?;
        if secret.len() != SECRET_BYTES {
            return Err(TokenError::Form);
        }
        let name = check_name(name).map_err(|_| TokenError::Form)?;
        Ok(Self { name, text: text.to_owned() })
    }
}

/// Shows the user, but not the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.name)
    }
}

impl TokenHash {
    /// Compares two hashes in constant time.
    pub fn is(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl FromStr for TokenHash {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let (scheme, digits) = text.split_at_checked(HASH_SCHEME.len()).ok_or(TokenError::HashForm)?;
        if !scheme.eq_ignore_ascii_case(HASH_SCHEME) {
            return Err(TokenError::HashForm);
        }
        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).map_err(|_| TokenError::HashForm)?;
        bytes.try_into().map(Self).map_err(|_| TokenError::HashForm)
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{HASH_SCHEME}{}", HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_hashes_round_trip() {
        let token = Token::generate("till-1").unwrap();
        let again: Token = token.secret_text().parse().unwrap();
        assert_eq!(again.name(), "till-1");
        assert!(again.hash().is(&token.hash()));
        let hash: TokenHash = token.hash().to_string().parse().unwrap();
        assert!(hash.is(&token.hash()));
        assert!(!hash.is(&Token::generate("till-1").unwrap().hash()));
    }

    #[test]
    fn debug_output_contains_no_secret() {
        let token = Token::generate("till-1").unwrap();
        assert_eq!(format!("{token:?} {:?}", token.hash()), "Token(till-1) TokenHash");
    }

    #[test]
    fn invalid_tokens_are_refused() {
        let token = Token::generate("a").unwrap();
        let secret = token.secret_text().rsplit_once('~').unwrap().1.to_owned();
        for text in [
            String::new(),
            secret.clone(),
            format!("raftmap~a~{secret}~"),
            format!("raftmap~~{secret}"),
            format!("raftmap~a b~{secret}"),
            format!("Raftmap~a~{secret}"),
            // A secret chosen by a person.
            "raftmap~a~correct-horse-battery-staple".to_owned(),
            format!("raftmap~a~{}", &secret[1..]),
            format!("raftmap~a~{secret}AAAA"),
        ] {
            assert_eq!(text.parse::<Token>().unwrap_err(), TokenError::Form, "{text}");
        }
        for text in ["", "sha256:", "sha256:00", "md5:00"] {
            assert_eq!(text.parse::<TokenHash>().unwrap_err(), TokenError::HashForm, "{text}");
        }
        assert!(matches!(Token::generate("a~b"), Err(NewTokenError::Name(_))));
    }
}
