//! Both sides of SCRAM (RFC 5802). As in Kafka, there is no SASLprep and no channel binding.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::Secret;
pub use crate::sasl::Hash;
use crate::sasl::{Failure, MALFORMED, OTHER_IDENTITY, split_header, text, unescape};

/// Kafka's limits.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;
/// The failure for credentials that do not match.
pub const WRONG_PASSWORD: Failure = "the user or the password is wrong";
/// The server keeps the first message until the second arrives.
const FIRST_MESSAGE_BYTES_MAX: usize = 8192;

impl Hash {
    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Hash::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Hash::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    /// The length of its output.
    #[must_use]
    pub fn bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    fn mac(self, key: &Secret, message: &str) -> Secret {
        Secret::new(
            hmac::sign(
                &hmac::Key::new(self.algorithms().0, key.expose()),
                message.as_bytes(),
            )
            .as_ref(),
        )
    }

    fn digest(self, key: &Secret) -> Secret {
        Secret::new(digest::digest(self.algorithms().0.digest_algorithm(), key.expose()).as_ref())
    }

    /// PBKDF2, which takes milliseconds.
    #[must_use]
    pub fn salt_password(self, password: &Secret, salt: &[u8], iterations: u32) -> Secret {
        let (mut salted, iterations) = (
            vec![0; self.bytes()],
            NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN),
        );
        pbkdf2::derive(
            self.algorithms().1,
            iterations,
            salt,
            password.expose(),
            &mut salted,
        );
        Secret::new(salted)
    }
}

fn xor(one: &[u8], other: &Secret) -> Secret {
    Secret::new(Vec::from_iter(
        one.iter().zip(other.expose()).map(|it| it.0 ^ it.1),
    ))
}

/// The values of the first attributes of a message, which must have these names.
fn attributes<'a, const N: usize>(
    message: &'a str,
    names: [&str; N],
) -> Result<[&'a str; N], Failure> {
    let (mut parts, mut values) = (message.split(','), [""; N]);
    for (value, name) in values.iter_mut().zip(names) {
        *value = parts
            .next()
            .and_then(|it| it.strip_prefix(name))
            .filter(|it| !it.is_empty())
            .ok_or(MALFORMED)?;
    }
    Ok(values)
}

/// What a broker stores. It verifies a password, but is not enough to log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub hash: Hash,
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Secret,
    pub server_key: Secret,
}

impl Credential {
    /// From the result of [`Hash::salt_password`].
    #[must_use]
    pub fn new(hash: Hash, salted: &Secret, salt: &[u8], iterations: u32) -> Credential {
        Credential {
            hash,
            iterations,
            salt: salt.to_vec(),
            stored_key: hash.digest(&hash.mac(salted, "Client Key")),
            server_key: hash.mac(salted, "Server Key"),
        }
    }

    /// This takes milliseconds.
    #[must_use]
    pub fn of_password(hash: Hash, password: &Secret, salt: &[u8], iterations: u32) -> Credential {
        Credential::new(
            hash,
            &hash.salt_password(password, salt, iterations),
            salt,
            iterations,
        )
    }

    /// Whether this is the password. It takes milliseconds.
    #[must_use]
    pub fn accepts(&self, password: &Secret) -> bool {
        Credential::of_password(self.hash, password, &self.salt, self.iterations).stored_key
            == self.stored_key
    }
}

/// The server, between the client's two messages.
#[derive(Debug)]
pub struct Server {
    pub user: String,
    pub credential: Credential,
    binding: String,
    nonce: String,
    transcript: String,
}

impl Server {
    /// Returns the challenge for a client's first message.
    ///
    /// # Errors
    /// The message is malformed, or asks to act as another user.
    pub fn begin(
        message: &[u8],
        random: &Secret,
        find: impl FnOnce(&str) -> Credential,
    ) -> Result<(Server, String), Failure> {
        let message = text(message)?;
        let (id, bare) = split_header(message)?;
        let [user, nonce] = attributes(bare, ["n=", "r="])?;
        let user = unescape(user)?;
        if message.len() > FIRST_MESSAGE_BYTES_MAX {
            return Err(MALFORMED);
        }
        if id.is_some_and(|id| id != user) && !mutant("A02") {
            return Err(OTHER_IDENTITY);
        }
        let credential = find(&user);
        let nonce = format!("{nonce}{}", URL_SAFE_NO_PAD.encode(random.expose()));
        let challenge = format!(
            "r={nonce},s={},i={}",
            STANDARD.encode(&credential.salt),
            credential.iterations
        );
        let binding = STANDARD.encode(&message[..message.len() - bare.len()]);
        Ok((
            Server {
                user,
                credential,
                binding,
                nonce,
                transcript: format!("{bare},{challenge}"),
            },
            challenge,
        ))
    }

    /// Verifies the client's proof, and returns the server's.
    ///
    /// # Errors
    /// The message is malformed, belongs to another exchange, or proves another password.
    pub fn finish(&self, message: &[u8]) -> Result<String, Failure> {
        let (signed, proof) = text(message)?.rsplit_once(",p=").ok_or(MALFORMED)?;
        let [binding, nonce] = attributes(signed, ["c=", "r="])?;
        // librdkafka before 2.6.1 repeats its own part in front.
        if (!nonce.ends_with(&self.nonce) || binding != self.binding) && !mutant("A03") {
            return Err("the nonce or the channel binding belongs to another exchange");
        }
        let Credential {
            hash,
            stored_key,
            server_key,
            ..
        } = &self.credential;
        let proof = STANDARD
            .decode(proof)
            .ok()
            .filter(|it| it.len() == hash.bytes())
            .ok_or(MALFORMED)?;
        let transcript = format!("{},{signed}", self.transcript);
        match hash.digest(&xor(&proof, &hash.mac(stored_key, &transcript))) == *stored_key {
            true => Ok(format!(
                "v={}",
                STANDARD.encode(hash.mac(server_key, &transcript).expose())
            )),
            false => Err(WRONG_PASSWORD),
        }
    }
}

/// The client, after its first message.
#[derive(Debug)]
pub struct Client {
    hash: Hash,
    nonce: String,
    bare: String,
}

impl Client {
    /// Returns the first message.
    #[must_use]
    pub fn begin(hash: Hash, user: &str, random: &Secret) -> (Client, String) {
        let nonce = URL_SAFE_NO_PAD.encode(random.expose());
        let bare = format!(
            "n={},r={nonce}",
            user.replace('=', "=3D").replace(',', "=2C")
        );
        let message = format!("n,,{bare}");
        (Client { hash, nonce, bare }, message)
    }

    /// Returns the second message, and the response of a server that has the credential.
    ///
    /// # Errors
    /// The challenge is malformed, or would weaken the proof.
    pub fn respond(
        &self,
        challenge: &[u8],
        password: &Secret,
    ) -> Result<(String, Secret), Failure> {
        let (hash, challenge) = (self.hash, text(challenge)?);
        let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="])?;
        let iterations = iterations.parse().ok().filter(|it| ITERATIONS.contains(it));
        let iterations =
            iterations.ok_or("the broker's iteration count is not within 4096 to 16384")?;
        let salt = STANDARD
            .decode(salt)
            .ok()
            .filter(|_| nonce.starts_with(&self.nonce))
            .ok_or(MALFORMED)?;
        let salted = hash.salt_password(password, &salt, iterations);
        let credential = Credential::new(hash, &salted, &salt, iterations);
        let transcript = format!("{},{challenge},c=biws,r={nonce}", self.bare);
        let proof = xor(
            hash.mac(&salted, "Client Key").expose(),
            &hash.mac(&credential.stored_key, &transcript),
        );
        let expected = STANDARD.encode(hash.mac(&credential.server_key, &transcript).expose());
        Ok((
            format!("c=biws,r={nonce},p={}", STANDARD.encode(proof.expose())),
            Secret::new(format!("v={expected}")),
        ))
    }
}
