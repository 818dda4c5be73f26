//! The checks with rdkafka, which is librdkafka behind a Rust interface.

#[path = "../../rust/mod.rs"]
mod checks;
mod client;
mod consumer;
mod own_checks;
mod transactions;

fn main() {
    checks::main(own_checks::check);
}
