//! Our side of `perf/run polling`, `client` and `cluster`. Each load prints its figures as JSON, and
//! a timed client prints a line for each record.

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "a load reads clocks and sleeps")]

mod async_loads;
mod polling_loads;
mod responder;
mod timed;

use std::time::Duration;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "usage: highwater-perf-clients respond
       highwater-perf-clients ping ADDRESS TOPIC SECONDS
       highwater-perf-clients rate ADDRESS TOPIC SECONDS RATE
       highwater-perf-clients produce ADDRESS TOPIC SECONDS RATE BURST BYTES
       highwater-perf-clients consume ADDRESS TOPIC SECONDS
       highwater-perf-clients timed async|polling producer ADDRESS TOPIC PARTITIONS RATE BYTES
       highwater-perf-clients timed async|polling consumer ADDRESS TOPIC PARTITIONS";

fn main() -> Outcome {
    let words = Vec::from_iter(std::env::args().skip(1));
    let (mode, address, topic, seconds, numbers) = match &words[..] {
        [mode] if mode == "respond" => return responder::run(),
        [mode, rest @ ..] if mode == "timed" => return timed::run(rest),
        [mode, address, topic, seconds, numbers @ ..] => (mode, address, topic, seconds, numbers),
        _ => return Err(USAGE.into()),
    };
    let time = Duration::try_from_secs_f64(seconds.parse()?)?;
    let numbers: Vec<u32> = numbers
        .iter()
        .map(|it| it.parse())
        .collect::<Result<_, _>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;

    match (mode.as_str(), &numbers[..]) {
        ("ping", []) => polling_loads::ping(address, topic, time),
        ("rate", &[rate]) => polling_loads::at_rate(address, topic, time, rate),
        ("produce", &[rate, burst, bytes]) => runtime.block_on(async_loads::produce(
            address,
            topic,
            time,
            [rate, burst, bytes],
        )),
        ("consume", []) => runtime.block_on(async_loads::consume(address, topic, time)),
        _ => Err(USAGE.into()),
    }
}
