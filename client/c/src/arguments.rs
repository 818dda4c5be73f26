//! Turns C's pointers into checked values. Their lifetimes are unbounded: use them only during the call.

use std::ffi::{CStr, c_char};

use highwater_client::config::{Config, Role, Source};

use crate::status::{Failure, Outcome, set_last_error};

/// Bytes that belong to whoever provides them. NULL `data` is a null key or value, unlike an empty one.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct hw_bytes {
    pub data: *const u8,
    pub size: usize,
}

/// A header of a record. Its name is UTF-8 without a final zero.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct hw_header {
    pub name: hw_bytes,
    pub value: hw_bytes,
}

impl hw_bytes {
    pub(crate) fn of(bytes: Option<&[u8]>) -> hw_bytes {
        hw_bytes {
            data: bytes.map_or(std::ptr::null(), <[u8]>::as_ptr),
            size: bytes.map_or(0, <[u8]>::len),
        }
    }

    pub(crate) unsafe fn get<'a>(self, name: &str) -> Outcome<Option<&'a [u8]>> {
        // SAFETY: the caller's promise is passed on.
        let bytes = unsafe { array(self.data, self.size, name) }?;
        Ok((!self.data.is_null()).then_some(bytes))
    }
}

fn null(name: &str) -> Failure {
    Failure::argument(format!("{name} is NULL"))
}

/// `start` is NULL, or valid for `count` values.
pub(crate) unsafe fn array<'a, T>(start: *const T, count: usize, name: &str) -> Outcome<&'a [T]> {
    if count > i32::MAX as usize {
        return Err(Failure::argument(format!(
            "{name} has the size {count}; allowed is up to {}",
            i32::MAX
        )));
    }
    match (start.is_null(), count) {
        (_, 0) => Ok(&[]),
        (true, _) => Err(Failure::argument(format!(
            "{name} is NULL, but has the size {count}"
        ))),
        // SAFETY: it is not NULL, so it is valid.
        (false, _) => Ok(unsafe { std::slice::from_raw_parts(start, count) }),
    }
}

/// `pointer` is NULL, or valid and not used elsewhere.
pub(crate) unsafe fn object<'a, T>(pointer: *mut T, name: &str) -> Outcome<&'a mut T> {
    // SAFETY: as stated above.
    unsafe { pointer.as_mut() }.ok_or_else(|| null(name))
}

/// A place for a result, which gets `initial` so that no failure leaves it undefined.
pub(crate) unsafe fn output<'a, T>(pointer: *mut T, initial: T, name: &str) -> Outcome<&'a mut T> {
    if pointer.is_null() {
        return Err(null(name));
    }
    // SAFETY: it is valid for a write, after which it is initialised.
    unsafe {
        pointer.write(initial);
        Ok(&mut *pointer)
    }
}

pub(crate) fn utf8<'a>(bytes: &'a [u8], name: &str) -> Outcome<&'a str> {
    str::from_utf8(bytes)
        .map_err(|error| Failure::argument(format!("{name} is not UTF-8: {error}")))
}

/// `pointer` is NULL, or a string with a final zero.
pub(crate) unsafe fn text<'a>(pointer: *const c_char, name: &str) -> Outcome<&'a str> {
    if pointer.is_null() {
        return Err(null(name));
    }
    // SAFETY: as stated above.
    utf8(unsafe { CStr::from_ptr(pointer) }.to_bytes(), name)
}

/// [`text`] that must be a possible name of a topic.
pub(crate) unsafe fn topic_name<'a>(pointer: *const c_char) -> Outcome<&'a str> {
    // SAFETY: the caller's promise is passed on.
    let topic = unsafe { text(pointer, "topic") }?;
    match topic.len() {
        1..=249 => Ok(topic),
        bytes => Err(Failure::argument(format!(
            "topic has {bytes} bytes; allowed is 1 to 249"
        ))),
    }
}

/// Reads the lines of a properties file, and leaves its warnings as the last error.
pub(crate) unsafe fn config(properties: *const c_char, role: Role) -> Outcome<Config> {
    // SAFETY: the caller's promise is passed on.
    let properties = unsafe { text(properties, "properties") }?;
    let config =
        Config::new(role).apply(&[Source::parse("properties", properties.as_bytes(), role)?])?;
    if config.bootstrap_servers.is_empty() {
        return Err(Failure::argument(
            "properties name no broker; add bootstrap.servers=HOST:PORT".to_owned(),
        ));
    }

    set_last_error(&config.warnings.join("\n"));
    Ok(config)
}
