//! The polling client as a C library. The doc comments of its public items become `include/highwater.h`.
//!
//! Every function checks its arguments for NULL, and catches panics. Its caller promises what cannot be
//! checked: other pointers are valid for their stated size, and one thread at a time uses an object.

#![allow(non_camel_case_types, reason = "they are C's names")]
#![allow(
    clippy::missing_safety_doc,
    reason = "the conditions above hold for all"
)]

mod arguments;
mod consumer;
mod producer;
mod status;

pub use arguments::{hw_bytes, hw_header};
pub use consumer::*;
pub use producer::*;
pub use status::{hw_last_error, hw_status};

use std::ffi::c_char;

/// The library's version, such as "0.4.0".
#[unsafe(no_mangle)]
pub extern "C" fn hw_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}
