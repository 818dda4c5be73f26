//! What AWS-LC can do and aws-lc-rs does not expose: PKCS #12, encrypted keys, and checks of certificates.

use std::ffi::CStr;
use std::ptr::{null, null_mut};

use aws_lc_sys as lc;
use zeroize::Zeroizing;

/// The error is the library's name of the cause.
type Decrypted = Result<Zeroizing<String>, String>;

/// An object that is not null, and the function that frees it.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: nothing else owns the object, and this is its destructor.
        unsafe { (self.1)(self.0) }
    }
}

fn owned<T>(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Result<Owned<T>, String> {
    if pointer.is_null() {
        Err(cause())
    } else {
        Ok(Owned(pointer, free))
    }
}

/// Empties this thread's queue of errors.
fn cause() -> String {
    // SAFETY: the result is null or a static string.
    unsafe {
        let text = lc::ERR_reason_error_string(lc::ERR_peek_last_error());
        lc::ERR_clear_error();
        if text.is_null() {
            String::new()
        } else {
            CStr::from_ptr(text).to_string_lossy().into()
        }
    }
}

fn encode(key: Option<&Owned<lc::EVP_PKEY>>, certificates: &[Owned<lc::X509>]) -> Decrypted {
    // SAFETY: all objects are alive, and the contents of `out` are copied before it is freed and zeroed.
    unsafe {
        let out = owned(lc::BIO_new(lc::BIO_s_mem()), lc::BIO_free_all)?;
        let (mut bytes, mut len) = (null(), 0);
        let is_written = key.is_none_or(|it| {
            lc::PEM_write_bio_PrivateKey(out.0, it.0, null(), null_mut(), 0, None, null_mut()) == 1
        }) && certificates
            .iter()
            .all(|it| lc::PEM_write_bio_X509(out.0, it.0) == 1)
            && lc::BIO_mem_contents(out.0, &mut bytes, &mut len) == 1;
        if !is_written {
            return Err(cause());
        }
        let text = if len == 0 {
            &[]
        } else {
            std::slice::from_raw_parts(bytes, len)
        };
        Ok(Zeroizing::new(String::from_utf8_lossy(text).into()))
    }
}

/// The certificate of the key comes first.
pub(crate) fn pkcs12(store: &[u8], password: &CStr) -> Decrypted {
    let mut input = lc::CBS {
        data: store.as_ptr(),
        len: store.len(),
    };
    // SAFETY: the inputs outlive the call. The caller owns the key and each certificate in the stack.
    unsafe {
        let stack = owned(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free)?;
        let mut key = null_mut();
        if lc::PKCS12_get_key_and_certs(&mut key, stack.0.cast(), &mut input, password.as_ptr())
            != 1
        {
            return Err(cause());
        }
        let key = owned(key, lc::EVP_PKEY_free).ok();
        let mut all = Vec::from_iter(std::iter::from_fn(|| {
            owned(lc::OPENSSL_sk_shift(stack.0).cast(), lc::X509_free).ok()
        }));
        if let Some(key) = &key
            && let Some(at) = all
                .iter()
                .position(|it| lc::X509_check_private_key(it.0, key.0) == 1)
        {
            all[..=at].rotate_right(1);
        }
        encode(key.as_ref(), &all)
    }
}

/// The first key of a PEM text, in PKCS #8 or in OpenSSL's traditional form.
pub(crate) fn key(text: &str, password: &CStr) -> Decrypted {
    // SAFETY: the inputs outlive `input`. Without a callback the last argument is the password, only read.
    unsafe {
        let input = owned(
            lc::BIO_new_mem_buf(text.as_ptr().cast(), text.len().cast_signed()),
            lc::BIO_free_all,
        )?;
        let key = lc::PEM_read_bio_PrivateKey(
            input.0,
            null_mut(),
            None,
            password.as_ptr().cast_mut().cast(),
        );
        encode(Some(&owned(key, lc::EVP_PKEY_free)?), &[])
    }
}

/// Adds a MAC to a store that has none, because AWS-LC reads no such store.
pub(crate) fn with_mac(store: &[u8], password: &CStr) -> Result<Zeroizing<Vec<u8>>, String> {
    // SAFETY: the inputs outlive the calls. -1 means that the password ends at its zero byte. Without a
    // buffer `i2d_PKCS12` returns the length that it then writes.
    unsafe {
        let parsed = owned(
            lc::d2i_PKCS12(null_mut(), &mut store.as_ptr(), store.len()),
            lc::PKCS12_free,
        )?;
        if lc::PKCS12_set_mac(parsed.0, password.as_ptr(), -1, null_mut(), 0, 1, null()) != 1 {
            return Err(cause());
        }

        let len = usize::try_from(lc::i2d_PKCS12(parsed.0, null_mut())).map_err(|_| cause())?;
        let mut bytes = Zeroizing::new(vec![0; len]);
        lc::i2d_PKCS12(parsed.0, &mut bytes.as_mut_ptr());
        Ok(bytes)
    }
}

fn certificate(der: &[u8]) -> Option<Owned<lc::X509>> {
    let len = der.len().try_into().ok()?;
    // SAFETY: the call reads at most `len` bytes, and copies them.
    let parsed = unsafe { lc::d2i_X509(null_mut(), &mut der.as_ptr(), len) };
    owned(parsed, lc::X509_free).ok()
}

/// Whether the key of `issuer` has signed `subject`, even with SHA-1: such a CA can be trusted and revoked.
#[cfg(feature = "server")]
pub(crate) fn has_signed(issuer: &[u8], subject: &[u8]) -> bool {
    let Some((issuer, subject)) = certificate(issuer).zip(certificate(subject)) else {
        return false;
    };
    // SAFETY: both certificates are alive, and `issuer` owns the key.
    unsafe {
        let key = lc::X509_get0_pubkey(issuer.0);
        let is_valid = !key.is_null() && lc::X509_verify(subject.0, key) == 1;
        lc::ERR_clear_error();
        is_valid
    }
}

/// Compares the names of a certificate with a CA's constraints. The error is an `X509_V_ERR` code.
pub(crate) fn check_names(der: &[u8], constraints: &[u8]) -> Result<(), i32> {
    const MALFORMED: i32 = lc::X509_V_ERR_INVALID_EXTENSION;
    let subject = certificate(der).ok_or(MALFORMED)?;
    let len = constraints.len().try_into().map_err(|_| MALFORMED)?;

    // SAFETY: the parser reads at most `len` bytes, and returns the type that its last argument describes.
    let code = unsafe {
        let parsed = lc::ASN1_item_d2i(
            null_mut(),
            &mut constraints.as_ptr(),
            len,
            &raw const lc::NAME_CONSTRAINTS_it,
        );
        let parsed = owned(parsed.cast(), lc::NAME_CONSTRAINTS_free).map_err(|_| MALFORMED)?;

        // The purpose -1 only decodes the extensions. Otherwise the check would see no alternative name.
        let code = match lc::X509_check_purpose(subject.0, -1, 0) {
            1 => lc::NAME_CONSTRAINTS_check(subject.0, parsed.0),
            _ => MALFORMED,
        };
        lc::ERR_clear_error();
        code
    };
    if code == lc::X509_V_OK {
        Ok(())
    } else {
        Err(code)
    }
}
