//! The key of `--auth-token jwt`, and the JSON Web Tokens (RFC 7519) that an issuer signs with it.
//!
//! As in etcd, the flag names the only signing method, and a token has the claims `username` and `revision`.

use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{self, ParsedPublicKey, VerificationAlgorithm};
use data_encoding::BASE64URL_NOPAD;
use raftmap_node::tls::config::{private_key, provider};
use serde_json::Value;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The size of the smallest RSA key that can check signatures.
const RSA_BYTES_MIN: usize = 2048 / 8;

/// The options of the flag.
#[derive(Clone, Debug)]
pub(crate) struct JwtSettings {
    pub(crate) method: String,
    pub(crate) public_key: Option<PathBuf>,
    pub(crate) private_key: Option<PathBuf>,
}

pub(crate) struct JwtKey {
    method: String,
    verifier: Verifier,
    /// The public key or the secret, in the same form whatever the format of its file.
    pub(super) bytes: Vec<u8>,
    /// Without the private key, only the issuer can let a user in.
    pub(super) allows_passwords: bool,
}

enum Verifier {
    Secret(Box<hmac::Key>),
    Public(ParsedPublicKey),
}

/// What a valid token says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Claims {
    pub(super) user: String,
    /// The revision of users and roles for which it was issued.
    pub(super) revision: u64,
}

fn secret_algorithm(method: &str) -> Option<hmac::Algorithm> {
    match method {
        "HS256" => Some(hmac::HMAC_SHA256),
        "HS384" => Some(hmac::HMAC_SHA384),
        "HS512" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

fn public_algorithm(method: &str) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match method {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        "ES256" => &signature::ECDSA_P256_SHA256_FIXED,
        "ES384" => &signature::ECDSA_P384_SHA384_FIXED,
        "ES512" => &signature::ECDSA_P521_SHA512_FIXED,
        "EdDSA" => &signature::ED25519,
        _ => return None,
    })
}

impl JwtSettings {
    /// Reads the files.
    pub(crate) fn load(&self) -> Result<JwtKey, String> {
        let (verifier, bytes) = self.verifier().map_err(|reason| format!("--auth-token: {reason}"))?;
        Ok(JwtKey {
            method: self.method.clone(),
            verifier,
            bytes,
            allows_passwords: self.private_key.is_some(),
        })
    }

    fn verifier(&self) -> Result<(Verifier, Vec<u8>), String> {
        let method = &self.method;
        if let Some(algorithm) = secret_algorithm(method) {
            let secret =
                self.private_key.as_deref().map(read).transpose()?.filter(|secret| !secret.is_empty());
            let secret = secret.ok_or_else(|| format!("{method} needs a file with a secret in priv-key"))?;
            return Ok((Verifier::Secret(Box::new(hmac::Key::new(algorithm, &secret))), secret));
        }
        let algorithm = public_algorithm(method)
            .ok_or("set sign-method to EdDSA, or to RS, PS, ES or HS with 256, 384 or 512, such as RS256")?;
        let public = self.public_key.as_deref().map(public_key_in).transpose()?;
        let derived = self.private_key.as_deref().map(public_key_for).transpose()?;
        if public.is_some() && derived.is_some() && public != derived {
            return Err("pub-key does not belong to priv-key: correct or remove it".to_owned());
        }
        let bytes = public.or(derived).ok_or("set pub-key or priv-key")?;
        if method.starts_with(['R', 'P']) && bytes.len() < RSA_BYTES_MIN {
            return Err(format!("{method} needs an RSA key of at least 2048 bits"));
        }
        let key = ParsedPublicKey::new(algorithm, &bytes);
        let key = key.map_err(|_| format!("the key is not one for {method}: correct sign-method"))?;
        Ok((Verifier::Public(key), bytes))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn key_of_info(der: &[u8]) -> Option<Vec<u8>> {
    Some(SubjectPublicKeyInfo::from_der(der).ok()?.1.subject_public_key.data.to_vec())
}

fn public_key_in(path: &Path) -> Result<Vec<u8>, String> {
    let key_of = |pem: Pem| match &*pem.label {
        "PUBLIC KEY" => key_of_info(&pem.contents),
        "RSA PUBLIC KEY" => Some(pem.contents),
        "CERTIFICATE" => key_of_info(pem.parse_x509().ok()?.public_key().raw),
        _ => None,
    };
    let key = Pem::iter_from_buffer(&read(path)?).map_while(Result::ok).find_map(key_of);
    key.ok_or_else(|| format!("{} must have a public key or a certificate in PEM", path.display()))
}

fn public_key_for(private: &Path) -> Result<Vec<u8>, String> {
    let key = private_key(private).map_err(|error| error.to_string())?;
    let key = provider().key_provider.load_private_key(key).ok();
    key.and_then(|key| key_of_info(&key.public_key()?)).ok_or_else(|| {
        format!("{} must have a key for ECDSA, Ed25519, or RSA with at least 2048 bits", private.display())
    })
}

impl JwtKey {
    /// The claims of a token, unless it is forged, or not valid at this time since 1970.
    pub(super) fn check(&self, token: &str, now_seconds: f64) -> Option<Claims> {
        let decode = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).ok();
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.').filter(|(_, claims)| !claims.contains('.'))?;
        match &self.verifier {
            Verifier::Secret(key) => hmac::verify(key, signed.as_bytes(), &decode(signature)?).ok()?,
            Verifier::Public(key) => key.verify_sig(signed.as_bytes(), &decode(signature)?).ok()?,
        }
        let header: Value = serde_json::from_slice(&decode(header)?).ok()?;
        let claims: Value = serde_json::from_slice(&decode(claims)?).ok()?;
        let time = |name: &str, default: f64| claims.get(name).map_or(Some(default), Value::as_f64);
        let validity = time("nbf", f64::MIN)?..time("exp", f64::MAX)?;
        if header["alg"] != *self.method || !validity.contains(&now_seconds) {
            return None;
        }
        Some(Claims { user: claims["username"].as_str()?.to_owned(), revision: claims["revision"].as_u64()? })
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair};
    use serde_json::json;

    use super::*;

    fn token(method: &str, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
        let parts =
            [&json!({ "alg": method }), claims].map(|it| BASE64URL_NOPAD.encode(it.to_string().as_bytes()));
        let signed = parts.join(".");
        format!("{signed}.{}", BASE64URL_NOPAD.encode(&sign(signed.as_bytes())))
    }

    fn load(method: &str, public: Option<&str>, private: Option<&str>) -> Result<JwtKey, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).map(|()| path).unwrap()
        };
        let public_key = public.map(|text| file("public", text));
        let private_key = private.map(|text| file("private", text));
        JwtSettings { method: method.to_owned(), public_key, private_key }.load()
    }

    fn sign(method: &str, pair: &rcgen::KeyPair, text: &[u8]) -> Vec<u8> {
        let der = pair.serialized_der();
        match method {
            "EdDSA" => Ed25519KeyPair::from_pkcs8(der).unwrap().sign(text).as_ref().to_vec(),
            "ES256" => {
                let key = EcdsaKeyPair::from_pkcs8(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, der).unwrap();
                key.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec()
            }
            _ => {
                let key = RsaKeyPair::from_pkcs8(der).unwrap();
                let padding =
                    if method == "RS256" { &signature::RSA_PKCS1_SHA256 } else { &signature::RSA_PSS_SHA512 };
                let mut signed = vec![0; key.public_modulus_len()];
                key.sign(padding, &SystemRandom::new(), text, &mut signed).map(|()| signed).unwrap()
            }
        }
    }

    #[test]
    fn each_kind_of_key_checks_tokens_from_any_of_its_files() {
        let claims = json!({ "username": "ann", "revision": 7 });
        for (method, kind) in [
            ("RS256", &rcgen::PKCS_RSA_SHA256),
            ("PS512", &rcgen::PKCS_RSA_SHA256),
            ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
            ("EdDSA", &rcgen::PKCS_ED25519),
        ] {
            let [pair, other] = [kind; 2].map(|kind| rcgen::KeyPair::generate_for(kind).unwrap());
            let certificate = rcgen::CertificateParams::default().self_signed(&pair).unwrap().pem();
            let (public, private) = (pair.public_key_pem(), pair.serialize_pem());
            for (public, private) in
                [(Some(&*public), None), (None, Some(&*private)), (Some(&*certificate), Some(&*private))]
            {
                let key = load(method, public, private).unwrap();
                let check =
                    |signer| key.check(&token(method, &claims, |text| sign(method, signer, text)), 0.0);
                assert_eq!(check(&pair), Some(Claims { user: "ann".to_owned(), revision: 7 }), "{method}");
                assert_eq!(check(&other), None, "{method}");
                assert_eq!(key.allows_passwords, private.is_some());
            }
            let mismatch = load(method, Some(&other.public_key_pem()), Some(&private));
            assert!(mismatch.is_err_and(|error| error.contains("does not belong")));
        }
    }

    #[test]
    fn a_token_needs_the_method_its_claims_and_the_right_time() {
        let key = load("HS256", None, Some("secret")).unwrap();
        let sign =
            |text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"secret"), text).as_ref().to_vec();
        let claims = json!({ "username": "ann", "revision": 7, "nbf": 100, "exp": 200 });
        let is_valid = |now| key.check(&token("HS256", &claims, sign), now).is_some();
        assert_eq!([99.0, 100.0, 199.5, 200.0].map(is_valid), [false, true, true, false]);
        for wrong in [
            token("HS512", &claims, sign),
            token("none", &claims, |_| Vec::new()),
            token("HS256", &json!({ "username": "ann" }), sign),
            token("HS256", &json!({ "username": "ann", "revision": 7, "exp": "never" }), sign),
            String::new(),
        ] {
            assert_eq!(key.check(&wrong, 150.0), None, "{wrong}");
        }
    }

    #[test]
    fn an_unusable_key_is_refused_with_the_flag() {
        let public = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().public_key_pem();
        for (method, public, expected) in [
            ("none", &*public, "set sign-method"),
            ("HS256", &public, "needs a file with a secret"),
            ("RS256", &public, "needs an RSA key"),
            ("ES384", &public, "correct sign-method"),
            ("ES256", "text", "must have a public key"),
        ] {
            let error = load(method, Some(public), None).err().unwrap();
            assert!(error.starts_with("--auth-token: ") && error.contains(expected), "{error}");
        }
    }
}
