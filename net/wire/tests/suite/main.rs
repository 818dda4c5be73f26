//! The integration tests are one program, so that `support` is compiled and linked once.

#[path = "../support/mod.rs"]
mod support;

mod differential;
mod hostile;
mod hot_encoders;
mod lz4_checksum;
mod record_walk;
mod records;
mod unpack;
