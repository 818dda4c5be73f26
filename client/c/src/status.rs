//! Results as C sees them, and the barrier that no panic crosses.

use std::cell::RefCell;
use std::ffi::{CString, c_char};
use std::panic::{AssertUnwindSafe, catch_unwind};

use highwater_client::polling::SendError;
use highwater_client::{ClientError, ErrorCode, ErrorKind};

/// The result of a call or a record. Errors are negative, and later versions may add some.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum hw_status {
    HW_OK = 0,
    /// The producer's buffer is full. Poll, and try again.
    HW_FULL = 1,
    /// The topic or the position is being looked up. Poll, and try again.
    HW_NOT_READY = 2,
    /// An argument or a setting is invalid.
    HW_ERROR_ARGUMENT = -1,
    /// The call needs an open claim, or must not have one.
    HW_ERROR_STATE = -2,
    /// Another attempt can succeed, as after a lost connection.
    HW_ERROR_RETRIABLE = -3,
    /// Another attempt fails too, until the request or the cluster is changed.
    HW_ERROR_FATAL = -4,
    /// Another writer has taken the expected offset, or a consumer's offset is out of range.
    HW_ERROR_OFFSET = -5,
    /// The record was not acknowledged within `delivery.timeout.ms`. It may have been stored.
    HW_ERROR_TIMEOUT = -6,
    /// The library has a bug. The object can only be freed.
    HW_ERROR_INTERNAL = -7,
}

impl hw_status {
    pub(crate) fn of(error: &ClientError) -> hw_status {
        match error {
            ClientError::Usage(_) | ClientError::RecordTooLarge { .. } => {
                hw_status::HW_ERROR_ARGUMENT
            }
            ClientError::DeliveryTimeout { .. } => hw_status::HW_ERROR_TIMEOUT,
            _ if error.code() == Some(ErrorCode::OffsetOutOfRange) => hw_status::HW_ERROR_OFFSET,
            _ if error.kind() == ErrorKind::Retriable => hw_status::HW_ERROR_RETRIABLE,
            _ => hw_status::HW_ERROR_FATAL,
        }
    }
}

/// Why a call did not return `HW_OK`. Only an error has a text, so a full buffer allocates nothing.
pub(crate) struct Failure(hw_status, Option<String>);

pub(crate) type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    pub(crate) const NOT_READY: Failure = Failure(hw_status::HW_NOT_READY, None);

    pub fn argument(text: String) -> Failure {
        Failure(hw_status::HW_ERROR_ARGUMENT, Some(text))
    }

    pub fn state(text: &str) -> Failure {
        Failure(hw_status::HW_ERROR_STATE, Some(text.to_owned()))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure(hw_status::of(&error), Some(error.to_string()))
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Failure {
        match error {
            SendError::Full => Failure(hw_status::HW_FULL, None),
            SendError::NotReady => Failure::NOT_READY,
            SendError::Failed(error) => error.into(),
            other => Failure(hw_status::HW_ERROR_FATAL, Some(other.to_string())),
        }
    }
}

thread_local! {
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// A broker's message may contain a zero byte.
pub(crate) fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "\\0")).unwrap_or_default()
}

pub(crate) fn set_last_error(text: &str) {
    // A destructor of a thread that is ending may still call the library.
    let _ = LAST_ERROR.try_with(|last| last.replace(c_string(text)));
}

/// The text of this thread's last error. It is valid until the thread's next call of the library.
#[unsafe(no_mangle)]
pub extern "C" fn hw_last_error() -> *const c_char {
    LAST_ERROR
        .try_with(|last| last.borrow().as_ptr())
        .unwrap_or(c"".as_ptr())
}

/// Runs the body of an exported function.
pub(crate) fn guarded(body: impl FnOnce() -> Outcome) -> hw_status {
    let Failure(status, text) = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => return hw_status::HW_OK,
        Ok(Err(failure)) => failure,
        Err(_) => broken(),
    };
    if let Some(text) = text {
        set_last_error(&text);
    }
    status
}

fn broken() -> Failure {
    let text = "the client library has panicked; free this object, and report its output";
    Failure(hw_status::HW_ERROR_INTERNAL, Some(text.to_owned()))
}

/// A value that is not used again after a panic, which may have left it half changed.
pub(crate) struct Guarded<T> {
    value: T,
    is_in_call: bool,
}

impl<T> Guarded<T> {
    pub fn new(value: T) -> Guarded<T> {
        Guarded {
            value,
            is_in_call: false,
        }
    }

    pub fn with(&mut self, body: impl FnOnce(&mut T) -> Outcome) -> Outcome {
        if std::mem::replace(&mut self.is_in_call, true) {
            return Err(broken());
        }
        let outcome = body(&mut self.value);
        self.is_in_call = false;
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error_and_ends_the_object() {
        let mut object = Guarded::new(());
        assert_eq!(guarded(|| object.with(|()| Ok(()))), hw_status::HW_OK);

        let status = guarded(|| object.with(|()| panic!("a bug")));
        assert_eq!(status, hw_status::HW_ERROR_INTERNAL);
        assert_eq!(
            guarded(|| object.with(|()| Ok(()))),
            hw_status::HW_ERROR_INTERNAL
        );
    }
}
