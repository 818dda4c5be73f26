//! Answers of memory and file ranges arrive byte for byte, with slow readers too, and whatever
//! becomes of the file while its range is queued; a client that leaves keeps no file open.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::support::disk::attach;
use crate::support::{Client, Node, Script, answer, heard, pattern, request_disk};
use highwater_base::batch_verifier::ExpectedBatches;
use highwater_base::crc::crc32c;
use highwater_base::disk::{DiskCompletion, DiskOperation, FileId};
use highwater_base::{Epoch, Offset};
use highwater_port::{CloseReason, ConnectionId, Frame, FrameVerdict, Outbox, SendPiece};

/// Well beyond what the sockets of a connection hold.
const FILE_BYTES: usize = 32 * 1024 * 1024;
const RANGE: std::ops::Range<usize> = 1001..FILE_BYTES - 77;
const FILE: FileId = FileId(7);
/// Where the batches of the range begin, with one record each. The last is larger than a socket's buffers.
const BATCHES: [usize; 5] = [RANGE.start, 1100, 200_000, 900_000, 1_000_000];

/// Sends a range of the file between two pieces of memory; does things to the file.
#[derive(Clone)]
struct Sends {
    client: Option<ConnectionId>,
    reasons: Sender<String>,
}

impl Sends {
    fn send(to: ConnectionId, out: &mut Outbox<()>) {
        out.send(to, SendPiece::Bytes(b"head".to_vec()));
        let file = SendPiece::File {
            file: FILE,
            offset: RANGE.start as u64,
            len: RANGE.len(),
            readable_end: FILE_BYTES as u64,
            head: Some(ExpectedBatches {
                holds: Offset(0),
                next_offset: Offset(BATCHES.len() as i64),
                epoch: Epoch(0),
            }),
        };
        out.send(to, file);
        out.send(to, SendPiece::Bytes(b"tail".to_vec()));
    }
}

impl Script for Sends {
    type Message = ();

    fn frame(
        &mut self,
        from: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<()>,
    ) -> FrameVerdict {
        for word in frame.bytes().split(|byte| *byte == b' ') {
            self.client = Some(from);
            match word {
                b"attach" => {
                    request_disk(out, 0, attach(FILE.0, "some.file"));
                }
                b"send" => Sends::send(from, out),
                b"detach" => request_disk(out, 0, DiskOperation::Detach { file: FILE }),
                b"rename" => {
                    let (from, to) = ("some.file".to_string(), "deep/other.file".to_string());
                    request_disk(out, 1, DiskOperation::Rename { from, to });
                }
                b"name" => {
                    request_disk(out, 0, attach(FILE.0, "deep/other.file"));
                }
                b"remove" => {
                    let path = "some.file".to_string();
                    request_disk(out, 1, DiskOperation::Remove { path });
                }
                _ => answer(out, from, word),
            }
        }
        FrameVerdict::Continue
    }

    fn disk(&mut self, completion: DiskCompletion, out: &mut Outbox<()>) {
        completion.result.expect("the file is there");
        answer(out, self.client.expect("there was a request"), b"done");
    }

    fn bad_range(&mut self, file: FileId, position: u64) {
        let _ = self.reasons.send(format!("{file:?} at {position}"));
    }

    fn closed(&mut self, _: ConnectionId, why: &CloseReason, _: &mut Outbox<()>) {
        let _ = self.reasons.send(why.to_string());
    }
}

/// A node whose file is there, and what the file holds.
fn node() -> (Node, Vec<u8>, Receiver<String>) {
    let (reasons, heard_reasons) = channel();
    let sends = Sends {
        client: None,
        reasons,
    };
    let node = Node::start(1, move |_| sends.clone());
    let mut content = pattern(3, FILE_BYTES);
    for (offset, start) in BATCHES.into_iter().enumerate() {
        let end = BATCHES.get(offset + 1).copied().unwrap_or(RANGE.end);
        let batch = &mut content[start..end];
        batch[..61].fill(0);
        batch[7] = offset as u8;
        batch[8..12].copy_from_slice(&((end - start - 12) as u32).to_be_bytes());
        batch[16] = 2;
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    fs::write(node.directory.join("some.file"), &content).expect("the file is written");
    (node, content, heard_reasons)
}

/// Reads one answer in steps of `step` bytes, with `between` after each.
fn check_answer(client: &mut Client, content: &[u8], step: usize, mut between: impl FnMut()) {
    let wanted = [b"head", &content[RANGE], b"tail"].concat();
    let mut received = vec![0; wanted.len()];
    for part in received.chunks_mut(step) {
        client.receive_raw(part);
        between();
    }
    let wrong = received
        .iter()
        .zip(&wanted)
        .position(|(left, right)| left != right);
    assert_eq!(wrong, None, "the first wrong byte");
}

#[test]
fn memory_file_memory_arrives_in_order() {
    let (node, content, _) = node();
    let mut client = node.client(0);
    client.send(b"attach send hello send");
    check_answer(&mut client, &content, 1 << 20, || {});
    assert_eq!(client.receive(), b"hello");
    check_answer(&mut client, &content, 1 << 20, || {});
    node.stop();
}

#[test]
fn a_slow_reader_gets_everything_and_holds_nobody_up() {
    let (node, content, _) = node();
    let mut slow = node.client(0);
    let mut other = node.client(0);
    slow.send(b"attach send");
    check_answer(&mut slow, &content, 100_000, || {
        other.send(b"ping");
        assert_eq!(other.receive(), b"ping");
    });
    node.stop();
}

#[test]
fn a_file_that_goes_while_a_send_is_queued_arrives_whole() {
    // In the very turn of the send, or in a later one while most of it is still queued.
    for (at_once, later) in [
        ("attach send remove", ""),
        ("attach send detach remove", ""),
        ("attach send detach", "remove"),
        ("attach send", "detach remove"),
        ("attach send rename", ""),
        ("attach send", "rename name"),
        ("attach send", "rename name detach"),
    ] {
        let (node, content, _) = node();
        let mut other = node.client(0);
        let mut client = node.client(0);
        client.send(at_once.as_bytes());
        // The answer has begun, so its turn is over.
        client.0.peek(&mut [0]).expect("a first byte");
        if !later.is_empty() {
            other.send(later.as_bytes());
            assert_eq!(other.receive(), b"done", "{later}");
        }
        check_answer(&mut client, &content, 1 << 20, || {});
        if later.is_empty() {
            assert_eq!(client.receive(), b"done", "{at_once}");
        }
        assert!(!node.directory.join("some.file").exists());
        node.stop();
    }
}

#[test]
fn a_renamed_file_is_sent_under_its_new_name() {
    let (node, content, _) = node();
    let mut client = node.client(0);
    client.send(b"attach rename");
    assert_eq!(client.receive(), b"done");
    client.send(b"name send");
    check_answer(&mut client, &content, 1 << 20, || {});
    node.stop();
}

#[test]
fn a_missing_file_ends_the_connection_with_a_reason() {
    let (node, _, reasons) = node();
    fs::remove_file(node.directory.join("some.file")).expect("it was there");
    let mut other = node.client(0);
    let mut client = node.client(0);
    client.send(b"attach send");
    let received = client.receive_to_end();
    assert!(received.is_empty() || received == b"head");
    assert_eq!(heard(&reasons), "FileId(7) at 1001");
    let reason = heard(&reasons);
    assert!(reason.starts_with("sending failed: "), "{reason}");
    other.send(b"ping");
    assert_eq!(other.receive(), b"ping");
    node.stop();
}

/// Flips a bit of the file, in the page cache and on the device.
fn corrupt(node: &Node, content: &[u8], position: usize) {
    let path = node.directory.join("some.file");
    let file = fs::File::options().write(true).open(path).expect("opens");
    file.write_all_at(&[content[position] ^ 1], position as u64)
        .expect("written");
}

/// Reads `wanted` until the connection is closed for the corrupt `batch`; returns how many bytes arrived.
fn check_cut_off(
    client: &Client,
    wanted: &[u8],
    reasons: &Receiver<String>,
    batch: usize,
) -> usize {
    let mut received = Vec::new();
    // A reset ends the read as well as a close does.
    let _ = (&client.0)
        .take(wanted.len() as u64)
        .read_to_end(&mut received);
    assert!(wanted.starts_with(&received), "corrupt bytes were sent");
    assert_eq!(heard(reasons), format!("FileId(7) at {}", BATCHES[batch]));
    let reason = heard(reasons);
    assert!(reason.contains("corrupt record batch"), "{reason}");
    received.len()
}

#[test]
fn no_byte_of_a_corrupt_batch_is_sent_though_it_passed_before() {
    for (batch, position) in [(0, RANGE.start + 7), (2, 899_999), (4, RANGE.end - 1)] {
        let (node, content, reasons) = node();
        let mut client = node.client(0);
        client.send(b"attach send");
        check_answer(&mut client, &content, 1 << 20, || {});
        corrupt(&node, &content, position);
        client.send(b"send");
        let wanted = [b"head", &content[RANGE]].concat();
        let sent = check_cut_off(&client, &wanted, &reasons, batch);
        assert!(sent <= 4 + BATCHES[batch] - RANGE.start, "{sent} bytes");
        node.stop();
    }
}

/// As after an eviction, when the device has other bytes for the next read.
#[test]
fn a_batch_that_changes_after_it_has_passed_is_never_completed() {
    for position in [RANGE.end - 1, RANGE.end - (2 << 20)] {
        let (node, content, reasons) = node();
        let mut client = node.client(0);
        client.send(b"attach send");
        // One byte of the last batch arrives, so all of that batch has passed.
        client.receive_raw(&mut vec![0; 4 + BATCHES[4] - RANGE.start + 1]);
        corrupt(&node, &content, position);

        let mut rest = content[BATCHES[4] + 1..RANGE.end].to_vec();
        rest[position - BATCHES[4] - 1] ^= 1;
        let received = check_cut_off(&client, &rest, &reasons, 4);
        assert!(received < rest.len());
        node.stop();
    }
}

#[test]
fn a_file_that_ends_early_is_reported() {
    let (node, content, reasons) = node();
    fs::write(node.directory.join("some.file"), &content[..300_000]).expect("it is cut");
    let mut client = node.client(0);
    client.send(b"attach send");
    client.receive_to_end();
    assert_eq!(heard(&reasons), "FileId(7) at 200000");
    node.stop();
}

#[test]
#[allow(clippy::disallowed_methods)] // It waits for another thread.
fn a_client_that_leaves_keeps_no_file_open() {
    let (node, _, reasons) = node();
    let mut client = node.client(0);
    client.send(b"attach send send detach");
    client.0.peek(&mut [0]).expect("a first byte");
    drop(client);
    heard(&reasons);
    let ours = fs::canonicalize(node.directory.join("some.file")).expect("it is there");
    let is_open = || {
        let descriptors = fs::read_dir("/proc/self/fd").expect("the descriptors");
        let mut paths = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        paths.any(|path| path == ours)
    };
    // A read that is in flight on another thread holds the file until it ends.
    let began = std::time::Instant::now();
    while is_open() {
        assert!(
            began.elapsed().as_secs() < 30,
            "{} stays open",
            ours.display()
        );
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    node.stop();
}
