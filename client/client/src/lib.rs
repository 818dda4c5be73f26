//! A Kafka-protocol client with TLS, every SASL mechanism and every codec.
//!
//! It re-exports `highwater-client-core`, in which each of those is a feature. The README is a guide
//! with examples.

#![forbid(unsafe_code)]

pub use highwater_client_core::*;

/// Compiles the examples of the guide, which uses every API.
#[cfg(all(doctest, feature = "monoio", feature = "polling", feature = "tokio"))]
#[doc = include_str!("../README.md")]
struct Guide;
