//! One key of a JSON Web Key Set. Only the members that verification needs are read, because issuers add
//! their own.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_base::mutants::mutant;
use jsonwebtoken::DecodingKey;
use serde_json::Value;

const RSA_ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
/// Begins an uncompressed point of an elliptic curve.
const UNCOMPRESSED: u8 = 4;

#[derive(Debug)]
pub(super) struct Key {
    pub id: Option<String>,
    /// A token can choose only among these.
    algorithms: &'static [&'static str],
    key: DecodingKey,
}

/// Some issuers use padding, or the standard alphabet.
fn bytes(member: &Value) -> Option<Vec<u8>> {
    let text = member.as_str()?.trim_end_matches('=');
    URL_SAFE_NO_PAD
        .decode(text.replace('+', "-").replace('/', "_"))
        .ok()
}

/// Without leading zeros: issuers in Java often add one for the sign.
fn number(member: &Value) -> Option<Vec<u8>> {
    Some(
        bytes(member)?
            .into_iter()
            .skip_while(|it| *it == 0)
            .collect(),
    )
}

fn point(jwk: &Value, coordinate_bytes: usize) -> Option<DecodingKey> {
    let mut point = vec![UNCOMPRESSED];
    for coordinate in [number(&jwk["x"])?, number(&jwk["y"])?] {
        point.resize(
            point.len() + coordinate_bytes.checked_sub(coordinate.len())?,
            0,
        );
        point.extend(coordinate);
    }
    Some(DecodingKey::from_ec_der(&point))
}

impl Key {
    /// `None` unless it is a supported public key for signatures.
    pub fn of(jwk: &Value) -> Option<Key> {
        let (algorithms, key): (&[&str], _) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            _ if jwk["use"] == "enc" => return None,
            ("RSA", _) => {
                let algorithms = match jwk["alg"].as_str() {
                    None | Some("" | "RSA") => RSA_ALGORITHMS,
                    Some(name) => RSA_ALGORITHMS.chunks(1).find(|it| *it == [name])?,
                };
                let modulus = number(&jwk["n"]).filter(|it| RSA_BYTES.contains(&it.len()))?;
                (
                    algorithms,
                    DecodingKey::from_rsa_raw_components(&modulus, &number(&jwk["e"])?),
                )
            }
            ("EC", Some("P-256")) => (&["ES256"], point(jwk, 32)?),
            ("EC", Some("P-384")) => (&["ES384"], point(jwk, 48)?),
            ("EC", Some("P-521")) => (&["ES512"], point(jwk, 66)?),
            ("OKP", Some("Ed25519")) => {
                let key = bytes(&jwk["x"]).filter(|it| it.len() == 32)?;
                (&["EdDSA", "Ed25519"], DecodingKey::from_ed_der(&key))
            }
            _ => return None,
        };
        Some(Key {
            id: jwk["kid"].as_str().map(String::from),
            algorithms,
            key,
        })
    }

    pub fn allows(&self, algorithm: &str) -> bool {
        self.algorithms.contains(&algorithm) || mutant("A62")
    }

    /// `signature` is in Base64, as in the token.
    pub fn has_signed(&self, algorithm: &str, message: &[u8], signature: &str) -> bool {
        let verify = |algorithm: &str| {
            let algorithm = algorithm.parse().ok()?;
            jsonwebtoken::crypto::verify(signature, message, &self.key, algorithm).ok()
        };
        // jsonwebtoken lacks this curve.
        let verify_p521 = || {
            let key =
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, self.key.try_get_as_bytes().ok()?);
            Some(
                key.verify(message, &URL_SAFE_NO_PAD.decode(signature).ok()?)
                    .is_ok(),
            )
        };
        let is_valid = match algorithm {
            _ if !self.allows(algorithm) => None,
            "ES512" => verify_p521(),
            "Ed25519" => verify("EdDSA"),
            _ => verify(algorithm),
        };
        is_valid == Some(true)
    }
}
