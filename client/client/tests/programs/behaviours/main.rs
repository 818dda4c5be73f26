//! The async API in the matrix of behaviours that stock clients pass: see `tests/clients/README.md`.

#![allow(
    clippy::disallowed_methods,
    reason = "a test program has threads and clocks"
)]

#[path = "../../../../../tests/clients/rust/mod.rs"]
mod checks;
mod client;
mod consumer;
mod own_checks;

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// The checks are synchronous. The client does its work on its own thread, also between two waits.
fn wait<T>(work: impl IntoFuture<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime")
    });
    RUNTIME.block_on(work.into_future())
}

fn main() {
    checks::main(own_checks::check);
}
