//! Encrypts and authenticates the datagrams between nodes, with AES-256-GCM.
//!
//! ```text
//! layout (1) | sender (16) | counter (8) | time in ms (8) | ciphertext | tag (16)
//! ```
//! Each process picks a random sender id, from which its key derives, so the counter is a unique nonce. A
//! receiver drops old times, and counters that it has seen.
//!
//! A receiver cannot know what it saw before a restart, and clocks may differ. So it drops the messages of
//! an unknown sender, and returns a challenge, which the sender answers with a proof. Each of the two has
//! the random id of its addressee, so it was sealed after the addressee started. The addressee accepts only
//! higher counters from then on. This costs two processes one message, which any datagram may lose anyway.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use highwater_base::mutants::mutant;

use crate::Secret;

/// The layouts. They differ from the first byte of every unsealed datagram.
const MESSAGE: u8 = 3;
const CHALLENGE: u8 = 4;
const PROOF: u8 = 5;
/// Release 0.4.0 challenges only senders that count from here.
const FIRST_COUNTER: u64 = 1 << 63;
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

/// What to do with an authentic datagram.
#[derive(Debug, PartialEq, Eq)]
pub enum Opened {
    /// Deliver this message.
    Message(Vec<u8>),
    /// Send this datagram back.
    Reply(Vec<u8>),
    Nothing,
}

/// The authenticated contents of a datagram.
struct Contents {
    layout: u8,
    sender: [u8; 16],
    counter: u64,
    body: Vec<u8>,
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
    matches!(datagram, [MESSAGE | CHALLENGE | PROOF, ..])
}

impl Seal {
    /// There is at least one secret, and `sender` is random.
    #[must_use]
    pub fn new(secrets: Vec<Secret>, sender: [u8; 16]) -> Seal {
        Seal {
            secrets,
            sender,
            counter: FIRST_COUNTER,
            windows: BTreeMap::new(),
        }
    }

    /// Returns the datagram for a message.
    pub fn seal(&mut self, now_ms: i64, message: &[u8]) -> Vec<u8> {
        self.encrypt(MESSAGE, now_ms, message)
    }

    fn encrypt(&mut self, layout: u8, now_ms: i64, message: &[u8]) -> Vec<u8> {
        self.counter += 1;
        let header = [
            &[layout][..],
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

    fn decrypt(&self, now_ms: i64, datagram: &[u8]) -> Result<Contents, &'static str> {
        let split = || {
            let (sender, rest) = datagram
                .get(1..)
                .filter(|_| is_sealed(datagram))?
                .split_first_chunk()?;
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
        Ok(Contents {
            layout: datagram[0],
            sender: *sender,
            counter,
            body: message,
        })
    }

    /// Handles a received datagram.
    ///
    /// # Errors
    /// Why it is dropped.
    pub fn open(&mut self, now_ms: i64, datagram: &[u8]) -> Result<Opened, &'static str> {
        let Contents {
            layout,
            sender,
            counter,
            body,
        } = self.decrypt(now_ms, datagram)?;
        if layout != MESSAGE && body != self.sender && !mutant("A64") {
            return Ok(Opened::Nothing);
        }
        if !self.windows.contains_key(&sender) {
            let window = if layout != MESSAGE {
                // Every lower counter counts as seen.
                let seen = if mutant("A65") { 0 } else { !1 };
                Window {
                    highest: counter,
                    seen,
                    heard_ms: now_ms,
                }
            } else if sender == self.sender || mutant("A63") {
                Window::default()
            } else {
                return Ok(Opened::Reply(self.encrypt(CHALLENGE, now_ms, &sender)));
            };
            self.remember(sender, window);
        }
        let window = self.windows.get_mut(&sender).expect("the sender is known");
        if !window.accept(counter) && !mutant("A07") {
            return Err("it is a duplicate");
        }
        window.heard_ms = now_ms;
        Ok(match layout {
            MESSAGE => Opened::Message(body),
            CHALLENGE => Opened::Reply(self.encrypt(PROOF, now_ms, &sender)),
            _ => Opened::Nothing,
        })
    }

    fn remember(&mut self, sender: [u8; 16], window: Window) {
        if self.windows.len() >= SENDERS_MAX
            && let Some((&oldest, _)) = self.windows.iter().min_by_key(|(_, it)| it.heard_ms)
        {
            self.windows.remove(&oldest);
        }
        self.windows.insert(sender, window);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(id: u8) -> Seal {
        Seal::new(vec![Secret::new("secret")], [id; 16])
    }

    fn reply(to: &mut Seal, datagram: &[u8]) -> Vec<u8> {
        match to.open(0, datagram) {
            Ok(Opened::Reply(reply)) => reply,
            other => panic!("expected a reply, got {other:?}"),
        }
    }

    fn delivers(to: &mut Seal, datagram: &[u8]) -> bool {
        matches!(to.open(0, datagram), Ok(Opened::Message(_)))
    }

    /// Returns everything that `sender` has sent.
    fn introduce(sender: &mut Seal, receiver: &mut Seal, clock_ms: i64) -> [Vec<u8>; 3] {
        let first = sender.seal(clock_ms, b"first");
        let proof = reply(sender, &reply(receiver, &first));
        assert_eq!(receiver.open(0, &proof), Ok(Opened::Nothing));
        let second = sender.seal(clock_ms, b"second");
        assert!(delivers(receiver, &second));
        assert!(delivers(sender, &receiver.seal(0, b"back")));
        [first, proof, second]
    }

    #[test]
    fn nothing_is_replayed_after_a_restart() {
        for clock_ms in [-500_000, 0, 500_000] {
            let mut sender = process(1);
            let recorded = introduce(&mut sender, &mut process(2), clock_ms);
            let mut restarted = process(3);
            assert!(!recorded.iter().any(|it| delivers(&mut restarted, it)));
            introduce(&mut sender, &mut restarted, clock_ms);
            assert!(!recorded.iter().any(|it| delivers(&mut restarted, it)));
        }
    }

    #[test]
    fn a_lost_proof_is_requested_again() {
        let [mut sender, mut receiver] = [1, 2].map(process);
        let challenge = reply(&mut receiver, &sender.seal(0, b"first"));
        reply(&mut sender, &challenge);
        introduce(&mut sender, &mut receiver, 0);
    }

    #[test]
    fn a_sender_is_challenged_whatever_its_counter() {
        let mut sender = Seal {
            counter: 0,
            ..process(1)
        };
        reply(&mut process(2), &sender.seal(0, b"first"));
    }
}
