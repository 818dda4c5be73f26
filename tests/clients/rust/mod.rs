//! The checks of `behaviours.py` for clients in Rust: the rdkafka crate, and our own async API.
//!
//! A program implements [`client::Client`] and calls [`main`], which runs the named checks
//! (`--bootstrap HOST:PORT --prefix P --checks a,b,c`) and prints the lines that `program.py` describes.
//! As `member HOST:PORT TOPIC` the program is a group member that its parent kills.

pub mod broker;
pub mod client;
pub mod data;
pub mod groups;
pub mod records;
pub mod requests;

use std::panic::{self, AssertUnwindSafe};
use std::time::Instant;

use broker::Broker;
use client::{Called, Client};

/// The exit code of a program that cannot connect.
const CANNOT_START: i32 = 1;

/// How a check ends, unless it fails by panicking.
pub enum Outcome {
    Shown,
    /// The client cannot show all of the behaviour, for this reason.
    Skipped(&'static str),
}

/// `own_check` comes first, and runs the checks that differ between the clients.
pub fn main<C: Client>(own_check: fn(&Broker<C>, &str) -> Option<Outcome>) {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [mode, bootstrap, topic] = &words[..]
        && mode == "member"
    {
        return groups::doomed_member(&or_exit(C::connect(bootstrap)), topic);
    }
    let option = |name: &str| {
        let pair = words.windows(2).find(|pair| pair[0] == name);
        pair.unwrap_or_else(|| panic!("{name} is missing"))[1].clone()
    };
    let broker = Broker {
        client: or_exit(C::connect(&option("--bootstrap"))),
        bootstrap: option("--bootstrap"),
        prefix: option("--prefix"),
    };

    for name in option("--checks").split(',') {
        report(name, || {
            own_check(&broker, name)
                .or_else(|| data::check(&broker, name))
                .or_else(|| requests::check(&broker, name))
                .or_else(|| groups::check(&broker, name))
                .expect("this client has no such check")
        });
    }
    if std::env::var_os("KEEP_TOPICS").is_none() {
        broker.delete_own_topics();
    }
}

fn or_exit<C>(connected: Called<C>) -> C {
    connected.unwrap_or_else(|failure| {
        eprintln!("cannot connect: {}", failure.text);
        std::process::exit(CANNOT_START)
    })
}

fn report(name: &str, check: impl FnOnce() -> Outcome) {
    let started = Instant::now();
    let (status, note) = match panic::catch_unwind(AssertUnwindSafe(check)) {
        Ok(Outcome::Shown) => ("ok", None),
        Ok(Outcome::Skipped(why)) => ("skip", Some(why.to_string())),
        Err(why) => {
            let text = why.downcast_ref::<String>().cloned();
            let text = text.or_else(|| why.downcast_ref::<&str>().map(|text| text.to_string()));
            let text = text.unwrap_or_else(|| "panicked".to_string());

            // `expect` prints a library's error with one of these names.
            let has_error = text.contains("FailedCall {") || text.contains("KafkaError (");
            let is_failed_call = has_error && !text.starts_with("assertion");
            (if is_failed_call { "error" } else { "fail" }, Some(text))
        }
    };
    let line = serde_json::json!({
        "check": name,
        "status": status,
        "ms": started.elapsed().as_millis() as u64,
        "note": note,
    });
    println!("{line}");
}
