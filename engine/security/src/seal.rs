//! Encrypts and authenticates the datagrams between nodes, with AES-256-GCM.
//!
//! ```text
//! layout (1) | sender (16) | counter (8) | time in ms (8) | ciphertext | tag (16)
//! ```
//! Each process picks a random sender id, from which its key derives, so the counter is a unique nonce. A
//! receiver drops counters that it has seen, and old times, which covers what it saw before a restart.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use highwater_base::mutants::mutant;

use crate::Secret;

/// Differs from the first byte of every unsealed datagram.
const LAYOUT: u8 = 3;
const HEADER_BYTES: usize = 33;
/// What sealing adds.
pub const OVERHEAD_BYTES: usize = HEADER_BYTES + 16;
const AGE_MS_MAX: u64 = 600_000;
/// Beyond this, the sender that has been silent longest is forgotten.
const SENDERS_MAX: usize = 4096;

#[derive(Debug, Default)]
struct Window {
    highest: u64,
    /// Bit N stands for the counter `highest - N`.
    seen: u128,
    heard_ms: i64,
}

impl Window {
    fn accept(&mut self, counter: u64) -> bool {
        let shift = |bits: u128, by: u64| bits.unbounded_shl(by.min(128) as u32);
        self.seen = shift(self.seen, counter.saturating_sub(self.highest));
        self.highest = self.highest.max(counter);
        let bit = shift(1, self.highest - counter) & !self.seen;
        self.seen |= bit;
        bit != 0
    }
}

/// One process's state for both directions.
#[derive(Debug)]
pub struct Seal {
    /// The first one seals, and each one opens.
    pub secrets: Vec<Secret>,
    sender: [u8; 16],
    counter: u64,
    windows: BTreeMap<[u8; 16], Window>,
}

fn key_and_nonce(secret: &Secret, sender: &[u8; 16], counter: u64) -> (LessSafeKey, Nonce) {
    let key = UnboundKey::new(&AES_256_GCM, secret.derive(sender).expose())
        .expect("a derived secret has 32 bytes");
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    (LessSafeKey::new(key), Nonce::assume_unique_for_key(nonce))
}

/// Whether a datagram claims to be sealed.
#[must_use]
pub fn is_sealed(datagram: &[u8]) -> bool {
    datagram.starts_with(&[LAYOUT])
}

impl Seal {
    /// There is at least one secret, and `sender` is random.
    #[must_use]
    pub fn new(secrets: Vec<Secret>, sender: [u8; 16]) -> Seal {
        Seal {
            secrets,
            sender,
            counter: 0,
            windows: BTreeMap::new(),
        }
    }

    /// Returns the datagram for a message.
    pub fn seal(&mut self, now_ms: i64, message: &[u8]) -> Vec<u8> {
        self.counter += 1;
        let header = [
            &[LAYOUT][..],
            &self.sender,
            &self.counter.to_be_bytes(),
            &now_ms.to_be_bytes(),
        ]
        .concat();
        let ((key, nonce), mut body) = (
            key_and_nonce(&self.secrets[0], &self.sender, self.counter),
            message.to_vec(),
        );
        key.seal_in_place_append_tag(nonce, Aad::from(&header), &mut body)
            .expect("a datagram is short");
        [header, body].concat()
    }

    /// Returns the message of a datagram.
    ///
    /// # Errors
    /// Why it is dropped.
    pub fn open(&mut self, now_ms: i64, datagram: &[u8]) -> Result<Vec<u8>, &'static str> {
        let split = || {
            let (sender, rest) = datagram.strip_prefix(&[LAYOUT])?.split_first_chunk()?;
            let (counter, rest) = rest.split_first_chunk()?;
            let (sent_ms, body) = rest.split_first_chunk()?;
            Some((
                sender,
                u64::from_be_bytes(*counter),
                i64::from_be_bytes(*sent_ms),
                body,
            ))
        };
        let (sender, counter, sent_ms, body) =
            split().ok_or("it is not sealed; check the sender's peer_tls")?;
        let message = self.secrets.iter().find_map(|secret| {
            let (key, nonce) = key_and_nonce(secret, sender, counter);
            Some(
                key.open_in_place(
                    nonce,
                    Aad::from(&datagram[..HEADER_BYTES]),
                    &mut body.to_vec(),
                )
                .ok()?
                .to_vec(),
            )
        });
        let message = message.ok_or("no secret in peer_secret_file opens it")?;
        if sent_ms.abs_diff(now_ms) > AGE_MS_MAX {
            return Err("it is a replay, or the clocks differ by more than ten minutes");
        }
        if self.windows.len() >= SENDERS_MAX
            && let Some((&oldest, _)) = self.windows.iter().min_by_key(|it| it.1.heard_ms)
        {
            self.windows.remove(&oldest);
        }
        let window = self.windows.entry(*sender).or_default();
        window.heard_ms = now_ms;
        (window.accept(counter) || mutant("A07"))
            .then_some(message)
            .ok_or("it is a duplicate")
    }
}
