//! Two ends of a connection: what one encodes the other decodes, and nothing else is believed.

use highwater_base::crc::crc32c;
use highwater_base::prng::Prng;
use highwater_base::{Epoch, Offset, PartitionIndex, TopicId};
use highwater_consensus::{Ack, Lead, Message, Partition};
use highwater_peer::{Entry, Frame, FrameError, HEADER_BYTES, Lane};

fn partition(number: i32) -> Partition {
    (TopicId([number as u8; 16]), PartitionIndex(number))
}

fn lead(prng: &mut Prng) -> Lead {
    let mut offset = || Offset(prng.below(1 << 40) as i64);
    let (first, end, committed) = (offset(), offset(), offset());
    let epochs = (1..=prng.below(4) as u32 + 1).map(|epoch| (Epoch(epoch * 3), first));
    let epochs: Vec<_> = epochs.collect();
    Lead {
        epoch: epochs.last().expect("one at least").0,
        epochs,
        first,
        end,
        committed,
        version: prng.below(3) as u32,
    }
}

/// Bytes that begin like a batch with this offset.
fn batch(first: Offset, bytes: usize) -> Vec<u8> {
    let mut batch = vec![7; bytes];
    batch[..8].copy_from_slice(&first.0.to_be_bytes());
    batch
}

/// What one end has to say of partitions that it leads, or of those that the other one does.
fn speak(prng: &mut Prng, leads: bool, epoch: Epoch) -> Message {
    let offset = |prng: &mut Prng| Offset(prng.below(1 << 40) as i64);
    match (leads, prng.below(3)) {
        (true, 0) => Message::Lead(lead(prng)),
        (true, 1) => Message::Confirm {
            epoch,
            round: prng.next_u64(),
        },
        (true, _) => Message::Commit {
            epoch,
            upto: offset(prng),
            log_start: offset(prng),
        },
        (false, 0) => Message::Outbid {
            epoch,
            promised: Epoch(epoch.0 + 9),
        },
        (false, 1) => Message::Confirmed {
            epoch,
            round: prng.next_u64(),
        },
        (false, _) => Message::Ack(Ack {
            epoch,
            version: prng.below(3) as u32,
            held: Epoch(prng.below(9) as u32),
            durable: offset(prng),
            end: offset(prng),
            resend: prng.chance(1, 2),
        }),
    }
}

/// What one end has put into a frame.
enum Said {
    Message(Partition, Message),
    Batches(Partition, Epoch, (Offset, Option<Offset>), Vec<u8>),
    Other(Entry<'static>),
    Found(Partition, Offset, Vec<u8>),
}

impl Said {
    fn entry(&self) -> Entry<'_> {
        match self {
            Said::Message(partition, message) => Entry::Message(*partition, message.clone()),
            Said::Other(entry) => entry.clone(),
            Said::Batches(partition, epoch, (committed, first), bytes) => Entry::Batches {
                partition: *partition,
                epoch: *epoch,
                committed: *committed,
                first: *first,
                bytes,
            },
            Said::Found(partition, from, bytes) => Entry::Found {
                partition: *partition,
                from: *from,
                batches: Some(bytes),
            },
        }
    }
}

/// Two nodes, each of which leads the other one in four partitions.
#[derive(Default)]
struct Connection {
    lanes: [Lane; 2],
    epochs: [[Option<Epoch>; 4]; 2],
}

impl Connection {
    /// A frame of one end, with everything that is in it.
    fn speak(&mut self, prng: &mut Prng, from: usize) -> (Vec<u8>, Vec<Said>) {
        let (mut frame, mut all) = (Frame::default(), Vec::new());
        for _ in 0..prng.below(6) {
            let (leader, number) = (prng.below(2) as usize, prng.below(4) as usize);
            let of = partition((leader * 4 + number) as i32);
            let message = match self.epochs[leader][number] {
                None if leader != from => continue,
                None => Message::Lead(lead(prng)),
                Some(epoch) => speak(prng, leader == from, epoch),
            };
            if let Message::Lead(lead) = &message {
                self.epochs[leader][number] = Some(lead.epoch);
            }
            self.lanes[from].encode(&mut frame, of, &message);
            all.push(Said::Message(of, message));
            if let Some(epoch) = self.epochs[leader][number]
                && leader == from
            {
                let first = Offset(prng.below(1 << 40) as i64);
                let bytes = batch(first, 61 + prng.below(500) as usize);
                let committed = first.plus(prng.below(200) as i64 - 100);
                let sent = prng.chance(1, 2).then_some(first);
                sent.into_iter().for_each(|first| frame.first_offset(first));
                self.lanes[from].announce(&mut frame, of, committed, (first, bytes.len()));
                all.push(Said::Batches(of, epoch, (committed, sent), bytes));
            }
        }
        if prng.chance(1, 3) {
            let (of, from) = (partition(prng.below(8) as i32), Offset(5));
            let bytes = batch(from, 61 + prng.below(500) as usize);
            frame.found(of, from, Some(bytes.len()));
            all.push(Said::Found(of, from, bytes));
        }
        if prng.chance(1, 3) {
            let (of, at) = (partition(3), Offset(prng.below(1 << 40) as i64));
            frame.corrupt(of, at);
            frame.request_producers(of, at);
            frame.producers(of, at, b"state");
            let entries = [
                Entry::Corrupt(of, at),
                Entry::ProducersRequest(of, at),
                Entry::Producers(of, at, b"state"),
            ];
            all.extend(entries.map(Said::Other));
        }
        let (said_bytes, mut bytes) = (frame.bytes(), Vec::new());
        frame.finish(&mut bytes);
        for said in &all {
            if let Said::Batches(_, _, _, batches) | Said::Found(_, _, batches) = said {
                bytes.extend_from_slice(batches);
            }
        }
        assert_eq!(said_bytes, bytes.len());
        (bytes, all)
    }
}

/// Reads a frame to its end.
fn read(lane: &mut Lane, bytes: &[u8]) -> Result<usize, FrameError> {
    let (mut entries, mut count) = (lane.decode(&bytes[4..])?, 0);
    while entries.take_next()?.is_some() {
        count += 1;
    }
    Ok(count)
}

#[test]
fn both_ends_understand_the_same() {
    let (mut prng, mut connection) = (Prng::new(1), Connection::default());
    for _ in 0..3_000 {
        let from = prng.below(2) as usize;
        let (bytes, all) = connection.speak(&mut prng, from);
        let entries = connection.lanes[1 - from].decode(&bytes[4..]);
        let mut entries = entries.expect("it is whole");
        for said in &all {
            assert_eq!(entries.take_next(), Ok(Some(said.entry())));
        }
        assert_eq!(entries.take_next(), Ok(None));
    }
}

/// The batches behind the entries have CRCs of their own.
#[test]
fn no_changed_or_missing_byte_of_the_entries_goes_unnoticed() {
    let (mut prng, mut connection) = (Prng::new(2), Connection::default());
    for _ in 0..200 {
        let (bytes, all) = connection.speak(&mut prng, 0);
        let batches = all.iter().map(|said| match said {
            Said::Batches(_, _, _, bytes) | Said::Found(_, _, bytes) => bytes.len(),
            Said::Message(..) | Said::Other(_) => 0,
        });
        let upto = bytes.len() - batches.sum::<usize>();
        for at in 4..upto {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << prng.below(8);
            assert!(
                connection.lanes[1].decode(&changed[4..]).is_err(),
                "byte {at}"
            );
        }
        for end in 4..bytes.len() {
            assert!(
                read(&mut connection.lanes[1], &bytes[..end]).is_err(),
                "{end}"
            );
        }
        read(&mut connection.lanes[1], &bytes).expect("it is whole");
    }
}

/// Whoever connects may send anything, with the right CRC too.
#[test]
fn whatever_entries_say_they_are_refused_or_understood() {
    let (mut prng, mut refused, mut understood) = (Prng::new(3), 0, 0);
    for _ in 0..20_000 {
        let mut connection = Connection::default();
        let (mut bytes, _) = connection.speak(&mut prng, 0);
        let entry_bytes = u32::from_le_bytes(bytes[8..HEADER_BYTES].try_into().expect("four"));
        if entry_bytes == 0 {
            continue;
        }
        let entries = HEADER_BYTES..HEADER_BYTES + entry_bytes as usize;
        for _ in 0..=prng.below(3) {
            let at = entries.start + prng.below(u64::from(entry_bytes)) as usize;
            bytes[at] = prng.below(256) as u8;
        }
        let crc = crc32c(&bytes[entries]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        match read(&mut connection.lanes[1], &bytes) {
            Ok(_) => understood += 1,
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 100 && understood > 100, "{refused} {understood}");
}
