//! Records of 1 KiB through the polling producer.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use highwater_client::polling::{Producer, SendError};

use crate::Outcome;

const VALUE: [u8; 1024] = [7; 1024];
const WARM_UP: Duration = Duration::from_secs(1);
/// The open loop sleeps between polls. If every CPU of a virtual machine spins, its host's I/O exceeds the
/// machine's CPU quota, and the host stops it for milliseconds.
const POLL_PAUSE: Duration = Duration::from_micros(400);

/// Returns whether the producer took the record.
fn offer(producer: &mut Producer, topic: &str) -> Outcome<bool> {
    match producer.claim(topic, VALUE.len()) {
        Ok(mut claim) => {
            claim.value().copy_from_slice(&VALUE);
            claim.commit();
            Ok(true)
        }
        Err(SendError::Full | SendError::NotReady) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn print(latencies_ns: &Histogram<u64>) {
    let [p50, p99] =
        [0.5, 0.99].map(|quantile| latencies_ns.value_at_quantile(quantile) as f64 / 1e3);
    println!(
        r#"{{"records": {}, "p50_us": {p50}, "p99_us": {p99}}}"#,
        latencies_ns.len()
    );
}

/// One record in flight.
pub fn ping(address: &str, topic: &str, time: Duration) -> Outcome {
    let (mut producer, mut latencies_ns) = (Producer::new(address)?, Histogram::new(3)?);
    let began = Instant::now();
    while began.elapsed() < WARM_UP + time {
        let sent = Instant::now();
        while !offer(&mut producer, topic)? {
            producer.poll();
        }
        while producer.outstanding() > 0 {
            for delivery in producer.poll() {
                delivery.offset.clone()?;
            }
        }

        if sent - began >= WARM_UP {
            latencies_ns.record(sent.elapsed().as_nanos() as u64)?;
        }
    }
    print(&latencies_ns);
    Ok(())
}

/// An open loop: a record's latency counts from when it was due.
pub fn at_rate(address: &str, topic: &str, time: Duration, rate: u32) -> Outcome {
    let (mut producer, mut latencies_ns) = (Producer::new(address)?, Histogram::new(3)?);
    let due = |number: u64| Duration::from_nanos(number * 1_000_000_000 / u64::from(rate));
    let (began, mut sent) = (Instant::now(), 0);
    while due(sent) < WARM_UP + time || producer.outstanding() > 0 {
        let now = began.elapsed().min(WARM_UP + time);
        while due(sent) <= now && offer(&mut producer, topic)? {
            sent += 1;
        }

        let deliveries = producer.poll();
        let now = began.elapsed();
        for delivery in deliveries {
            delivery.offset.clone()?;
            if due(delivery.token) >= WARM_UP {
                latencies_ns.record((now - due(delivery.token)).as_nanos() as u64)?;
            }
        }
        std::thread::sleep(POLL_PAUSE);
    }
    print(&latencies_ns);
    Ok(())
}
