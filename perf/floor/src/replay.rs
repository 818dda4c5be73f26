//! Replays recorded Produce requests from memory, in a closed loop.
//!
//! Only the correlation number, the topic id, and each batch's producer, sequence and checksum are
//! rewritten. One thread serves the connections in turn, so that they share one copy of the bytes.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use crate::pinning::pin;
use crate::recorded::{Producer, Recorded};

/// The most that an idempotent producer may have.
const IN_FLIGHT: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `replay`.
#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// Address of the server.
    #[arg(long)]
    connect: SocketAddr,
    /// CPU core to pin to.
    #[arg(long)]
    core: Option<usize>,
    /// A file of Produce requests to one topic, version 9 or later, each with its length.
    #[arg(long)]
    recording: PathBuf,
    /// The topic's present id, as a decimal number.
    #[arg(long)]
    topic_id: u128,
    /// Unused producer ids. Each gets a connection.
    #[arg(long, required = true, num_args = 1..)]
    producer_ids: Vec<i64>,
    /// Stop sending after this time.
    #[arg(long)]
    seconds: f64,
    /// Or after this many bytes of batches.
    #[arg(long)]
    total_bytes: usize,
}

struct Connection {
    socket: BufReader<TcpStream>,
    producer: Producer,
    sent: u32,
    acknowledged: u32,
    response: Vec<u8>,
}

impl Connection {
    fn open(address: SocketAddr, producer_id: i64) -> io::Result<Connection> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Ok(Connection {
            socket: BufReader::new(socket),
            producer: Producer::new(producer_id),
            sent: 0,
            acknowledged: 0,
            response: Vec::new(),
        })
    }

    fn send(&mut self, request: &mut Recorded) -> io::Result<()> {
        let frame = request.renumber(self.sent, &mut self.producer);
        self.sent += 1;
        self.socket.get_mut().write_all(frame)
    }

    /// Receives responses until at most `in_flight` are missing.
    fn drain_to(&mut self, in_flight: u32, requests: &[Recorded]) -> io::Result<()> {
        while self.sent - self.acknowledged > in_flight {
            let mut length = [0; 4];
            self.socket.read_exact(&mut length)?;
            self.response.clear();
            let mut frame = (&mut self.socket).take(u32::from_be_bytes(length).into());
            frame.read_to_end(&mut self.response)?;
            let request = &requests[self.acknowledged as usize % requests.len()];
            request.check_response(self.acknowledged, &self.response)?;
            self.acknowledged += 1;
        }
        Ok(())
    }
}

/// Prints what was acknowledged, and the time until the last acknowledgement.
///
/// # Errors
/// A malformed recording, a lost connection, or an error code in a response.
pub fn run(args: &ReplayArgs) -> io::Result<()> {
    pin(args.core)?;
    let mut requests = Recorded::parse_all(&std::fs::read(&args.recording)?, args.topic_id)?;
    let mut connections = Vec::new();
    for &id in &args.producer_ids {
        connections.push(Connection::open(args.connect, id)?);
    }
    let (mut batches, mut records, mut bytes) = (0u64, 0u64, 0);
    let began = Instant::now();
    for index in (0..requests.len()).cycle() {
        for connection in &mut connections {
            connection.drain_to(IN_FLIGHT - 1, &requests)?;
            connection.send(&mut requests[index])?;
            for batch in &requests[index].batches {
                batches += 1;
                records += u64::from(batch.records);
                bytes += batch.range.len();
            }
        }
        if bytes >= args.total_bytes || began.elapsed().as_secs_f64() >= args.seconds {
            break;
        }
    }
    for connection in &mut connections {
        connection.drain_to(0, &requests)?;
    }
    let figures = json!({
        "seconds": began.elapsed().as_secs_f64(),
        "requests": connections.iter().map(|it| it.sent).sum::<u32>(),
        "batches": batches,
        "records": records,
        "bytes": bytes,
    });
    println!("{figures}");
    Ok(())
}
