//! The functions and types of RFC 2744 that a login needs, from MIT's library.

use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

const FILE: &str = "libgssapi_krb5.so.2";

pub type Pointer = *mut c_void;
/// Receives the minor status, flags or a time.
type Number = *mut u32;
type Text = *const c_char;

#[repr(C)]
pub struct Oid(u32, *const u8);

impl Oid {
    pub const fn new(der: &'static [u8]) -> Oid {
        Oid(der.len() as u32, der.as_ptr())
    }
}

/// A count and its elements: a buffer or a set that the library only reads.
#[repr(C)]
pub struct Input<'a, T = u8>(usize, *const T, PhantomData<&'a [T]>);

impl<T> Input<'_, T> {
    pub fn of(all: &[T]) -> Input<'_, T> {
        Input(all.len(), all.as_ptr(), PhantomData)
    }
}

/// Keys and values that say where credentials are.
#[repr(C)]
pub struct Store(pub u32, pub *const [*const c_char; 2]);

/// A buffer that the library fills.
#[repr(C)]
#[derive(Default)]
pub struct Output(usize, *mut u8);

impl Output {
    pub fn to_vec(&self) -> Vec<u8> {
        if self.1.is_null() {
            return Vec::new();
        }
        // SAFETY: only the library writes these fields, and it has allocated so many bytes.
        unsafe { std::slice::from_raw_parts(self.1, self.0) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Ok(api) = api() {
            // SAFETY: the buffer is the library's, or empty.
            unsafe { (api.gss_release_buffer)(&mut 0, self) };
        }
    }
}

/// A name or credentials, or null, and the function that releases it.
#[derive(Debug)]
pub struct Handle(
    pub Pointer,
    pub unsafe extern "C" fn(Number, *mut Pointer) -> u32,
);

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: nothing else owns the object, and both functions accept null.
        unsafe { (self.1)(&mut 0, &mut self.0) };
    }
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        #[derive(Debug)]
        pub struct Api {
            $(pub $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: libloading::Library,
        }

        fn load() -> Result<Api, libloading::Error> {
            // SAFETY: the signatures are those of gssapi.h and krb5.h, and the library stays loaded.
            unsafe {
                let library = libloading::Library::new(FILE)?;
                Ok(Api { $($name: *library.get(stringify!($name))?,)* _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(Number, &Input, &Oid, *mut Pointer) -> u32;
    gss_display_name(Number, Pointer, &mut Output, Pointer) -> u32;
    gss_display_status(Number, u32, c_int, *const Oid, Number, &mut Output) -> u32;
    gss_acquire_cred_from(
        Number, Pointer, u32, &Input<Oid>, c_int, Option<&Store>, *mut Pointer, Pointer, Number
    ) -> u32;
    gss_init_sec_context(
        Number, Pointer, *mut Pointer, Pointer, &Oid, u32, u32, Pointer, &Input, Pointer, &mut Output,
        Number, Number
    ) -> u32;
    gss_accept_sec_context(
        Number, *mut Pointer, Pointer, &Input, Pointer, *mut Pointer, Pointer, &mut Output, Number, Number,
        Pointer
    ) -> u32;
    gss_wrap(Number, Pointer, c_int, u32, &Input, Pointer, &mut Output) -> u32;
    gss_unwrap(Number, Pointer, &Input, &mut Output, Pointer, Number) -> u32;
    gss_release_buffer(Number, &mut Output) -> u32;
    gss_release_name(Number, *mut Pointer) -> u32;
    gss_release_cred(Number, *mut Pointer) -> u32;
    gss_delete_sec_context(Number, *mut Pointer, Pointer) -> u32;
    krb5_init_context(*mut Pointer) -> i32;
    krb5_get_default_realm(Pointer, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Pointer, *mut c_char);
    krb5_get_profile(Pointer, *mut Pointer) -> i32;
    profile_get_string(Pointer, Text, Text, Text, Text, *mut *mut c_char) -> c_long;
    profile_release_string(*mut c_char);
    profile_release(Pointer);
    krb5_free_context(Pointer);
}

pub fn api() -> Result<&'static Api, String> {
    static API: LazyLock<Result<Api, libloading::Error>> = LazyLock::new(load);
    API.as_ref().map_err(|error| {
        format!(
            "cannot load {FILE} ({error}); install libgssapi-krb5-2 or krb5-libs, and use a \
             binary that is not static"
        )
    })
}

impl Api {
    /// Runs a function with a place for its minor status. Returns false if it needs another token.
    pub fn call(&self, function: impl FnOnce(Number) -> u32) -> Result<bool, String> {
        const FAILURE: u32 = 13 << 16;
        let mut minor = 0;
        let major = function(&mut minor);
        if major <= 1 {
            return Ok(major == 0);
        }
        let describe = |code, kind| {
            let mut text = Output::default();
            // SAFETY: all pointers are valid for the call, and null is the default mechanism.
            unsafe { (self.gss_display_status)(&mut 0, code, kind, null(), &mut 0, &mut text) };
            String::from_utf8_lossy(&text.to_vec()).into_owned()
        };
        Err(match major {
            FAILURE => describe(minor, 2),
            _ => format!("{}: {}", describe(major, 1), describe(minor, 2)),
        })
    }

    /// A key of `[libdefaults]` in `krb5.conf`.
    pub fn setting(&self, key: &CStr) -> Option<String> {
        let (mut context, mut profile, mut value) = (null_mut(), null_mut(), null_mut());
        // SAFETY: each object is used only after the call that made it has succeeded, and is freed once.
        unsafe {
            if (self.krb5_init_context)(&mut context) != 0 {
                return None;
            }
            if (self.krb5_get_profile)(context, &mut profile) == 0 {
                let section = c"libdefaults".as_ptr();
                (self.profile_get_string)(
                    profile,
                    section,
                    key.as_ptr(),
                    null(),
                    null(),
                    &mut value,
                );
                (self.profile_release)(profile);
            }
            (self.krb5_free_context)(context);

            (!value.is_null()).then(|| {
                let text = CStr::from_ptr(value).to_string_lossy().into_owned();
                (self.profile_release_string)(value);
                text
            })
        }
    }

    /// From `krb5.conf`.
    pub fn default_realm(&self) -> Option<String> {
        let (mut context, mut realm) = (null_mut(), null_mut());
        // SAFETY: each object is used only after the call that made it has succeeded, and is freed once.
        unsafe {
            if (self.krb5_init_context)(&mut context) != 0 {
                return None;
            }
            let found = ((self.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
                let name = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.krb5_free_default_realm)(context, realm);
                name
            });
            (self.krb5_free_context)(context);
            found
        }
    }
}
