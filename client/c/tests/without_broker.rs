//! What needs no broker. `tests/clients/c` has the checks that are written in C.

use std::ffi::CStr;
use std::ptr;

use highwater_c::hw_status::{HW_ERROR_ARGUMENT, HW_OK};
use highwater_c::{hw_last_error, hw_producer_free, hw_producer_new};

#[test]
fn invalid_settings_are_named_and_leave_no_producer() {
    let cases = [
        (c"", "bootstrap.servers"),
        (c"bootstrap.servers=a:port", "HOST:PORT"),
        (c"bootstrap.servers=a\nlinger.msec=1", "linger.ms"),
        (
            c"bootstrap.servers=a\ntransactional.id=t",
            "transactional.id",
        ),
        (c"bootstrap.servers=\xff", "UTF-8"),
    ];
    for (properties, phrase) in cases {
        let mut producer = ptr::dangling_mut();
        // SAFETY: both pointers are valid, and the text is copied before the next call.
        let (status, text) = unsafe {
            let status = hw_producer_new(properties.as_ptr(), &raw mut producer);
            (
                status,
                CStr::from_ptr(hw_last_error())
                    .to_string_lossy()
                    .into_owned(),
            )
        };
        assert_eq!(
            (status, producer),
            (HW_ERROR_ARGUMENT, ptr::null_mut()),
            "{properties:?}"
        );
        assert!(text.contains(phrase), "{properties:?}: {text}");
    }
}

#[test]
fn a_producer_is_created_without_a_connection() {
    let mut producer = ptr::null_mut();
    // SAFETY: both pointers are valid, and the producer is freed once.
    unsafe {
        assert_eq!(
            hw_producer_new(c"bootstrap.servers=127.0.0.1:1".as_ptr(), &raw mut producer),
            HW_OK
        );
        hw_producer_free(producer);
    }
}
