//! Loads on the async API. `tests/clients/rdkafka/src/bin/peer.rs` has the same ones.

use std::hint::black_box;
use std::time::{Duration, Instant};

use highwater_client::async_api::{Client, OffsetSpec, Start};

use crate::Outcome;

/// Sends each burst when it is due, and awaits all its results.
pub async fn produce(
    address: &str,
    topic: &str,
    time: Duration,
    [rate, burst, bytes]: [u32; 3],
) -> Outcome {
    let producer = Client::connect(address).await?.producer().build().await?;
    let (value, mut deliveries) = (vec![7; bytes as usize], Vec::new());
    let (began, mut records) = (Instant::now(), 0);
    while began.elapsed() < time {
        let due = Duration::from_secs(records) / rate;
        std::thread::sleep(due.saturating_sub(began.elapsed()));

        for _ in 0..burst {
            deliveries.push(producer.send(topic, &value[..]).await?);
        }
        for delivery in deliveries.drain(..) {
            delivery.await?;
        }
        records += u64::from(burst);
    }
    println!(r#"{{"records": {records}}}"#);
    Ok(())
}

/// Reads partition 0 again and again.
pub async fn consume(address: &str, topic: &str, time: Duration) -> Outcome {
    let client = Client::connect(address).await?;
    let end = client.offsets(topic, OffsetSpec::End).await?[&0];
    let builder = client.consumer().start(Start::BEGINNING);
    let mut consumer = builder
        .wait_for_bytes(1, Duration::from_millis(5))
        .assign(topic, [0])
        .await?;

    let (began, mut records) = (Instant::now(), 0);
    while began.elapsed() < time {
        consumer.seek(topic, 0, 0).await?;
        for _ in 0..end {
            black_box(consumer.recv().await?.value());
        }
        records += end;
    }
    println!(r#"{{"records": {records}}}"#);
    Ok(())
}
