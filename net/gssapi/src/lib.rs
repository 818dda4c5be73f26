//! Kerberos through MIT's GSSAPI library, which is loaded on first use.
//!
//! Calls read files, and a client's may wait for the KDC, so none belongs on a core. Each context acquires
//! its own credentials: a replaced keytab or a renewed ticket applies to the next login.

mod library;

use std::ffi::{CStr, CString, c_int};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::ptr::null_mut;
use std::sync::{Mutex, PoisonError};

use highwater_security::kerberos::{self, Step};

use crate::library::{Api, Handle, Input, Oid, Output, Pointer, Store, api};

/// The mechanism, the name type `SERVICE@HOST`, and the name type of principals.
const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
const SERVICE: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");
const PRINCIPAL: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
const MUTUAL: u32 = 2;
const INTEGRITY: u32 = 32;

fn import(api: &Api, text: Option<&str>, kind: &Oid) -> Result<Handle, String> {
    let mut name = Handle(null_mut(), api.gss_release_name);
    if let Some(text) = text {
        let text = Input::of(text.as_bytes());
        // SAFETY: the arguments live for the call, and `name` owns the result.
        api.call(|minor| unsafe { (api.gss_import_name)(minor, &text, kind, &mut name.0) })?;
    }
    Ok(name)
}

/// Only for Kerberos, so that a token cannot select another mechanism of the library.
fn acquire(
    api: &Api,
    name: &Handle,
    usage: c_int,
    sources: &[(&CStr, &[u8])],
) -> Result<Handle, String> {
    let values: Result<Vec<_>, _> = sources
        .iter()
        .map(|(_, value)| CString::new(*value))
        .collect();
    let values = values.map_err(|_| "a path has a NUL character")?;
    let pairs = Vec::from_iter(
        sources
            .iter()
            .zip(&values)
            .map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]),
    );
    let store = (!pairs.is_empty()).then_some(Store(pairs.len() as u32, pairs.as_ptr()));
    let mut credentials = Handle(null_mut(), api.gss_release_cred);
    // SAFETY: the arguments live for the call, the nulls are optional, and `credentials` owns the result.
    api.call(|minor| unsafe {
        (api.gss_acquire_cred_from)(
            minor,
            name.0,
            u32::MAX,
            &Input::of(&[KERBEROS]),
            usage,
            store.as_ref(),
            &mut credentials.0,
            null_mut(),
            null_mut(),
        )
    })?;
    Ok(credentials)
}

/// The realm of `krb5.conf`, if the library can be loaded and the file names one.
#[must_use]
pub fn default_realm() -> Option<String> {
    api().ok()?.default_realm()
}

/// The file in which the library remembers the tickets that this user's processes have accepted. `None` if
/// there is none, or if only the library can expand its name.
#[must_use]
pub fn replay_cache(user_id: u32) -> Option<PathBuf> {
    let variable = |name| std::env::var(name).ok();
    let name = variable("KRB5RCACHENAME")
        .or_else(|| variable("KRB5RCACHETYPE").map(|kind| kind + ":"))
        .or_else(|| api().ok()?.setting(c"default_rcache_name"));

    match name.as_deref().unwrap_or("dfl:").split_once(':')? {
        ("dfl", _) => {
            let directory = variable("KRB5RCACHEDIR").or_else(|| variable("TMPDIR"));
            let directory = directory.as_deref().unwrap_or("/var/tmp");
            Some(format!("{directory}/krb5_{user_id}.rcache2").into())
        }
        ("file2", path) if !path.contains("%{") => Some(path.into()),
        _ => None,
    }
}

/// Whether a server has failed to accept a ticket because of its own keytab or replay cache. The minor
/// status is an error of `krb5.h` or of the operating system.
fn is_local_fault(minor: i32, message: &str, service: &str) -> bool {
    const NOT_US: i32 = -1_765_328_349;
    const BAD_KEY_VERSION: i32 = -1_765_328_340;
    const NO_KEY: i32 = -1_765_328_339;
    const UNKNOWN_REPLAY_CACHE_TYPE: i32 = -1_765_328_223;
    /// EIO, ENFILE and EMFILE, which have no `ErrorKind`.
    const OTHER_FILE_ERRORS: [i32; 3] = [5, 23, 24];

    match minor {
        BAD_KEY_VERSION | NO_KEY | UNKNOWN_REPLAY_CACHE_TYPE => true,
        // Only the message tells a host that the keytab lacks from a ticket for another service.
        NOT_US => message.starts_with(&format!("Request ticket server {service}/")),
        _ if OTHER_FILE_ERRORS.contains(&minor) => true,
        _ => matches!(
            io::Error::from_raw_os_error(minor).kind(),
            ErrorKind::NotFound
                | ErrorKind::PermissionDenied
                | ErrorKind::NotADirectory
                | ErrorKind::IsADirectory
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::StorageFull
                | ErrorKind::QuotaExceeded
                | ErrorKind::FileTooLarge
        ),
    }
}

/// Accepts tickets for `SERVICE/HOST`, with any host that has a key in the keytab.
#[derive(Debug)]
pub struct Acceptor {
    pub service: String,
    pub keytab: PathBuf,
}

impl kerberos::Acceptor for Acceptor {
    fn accept(&self) -> Result<Box<dyn kerberos::Context>, String> {
        let api = api()?;
        let name = import(api, Some(&self.service), &SERVICE)?;
        let credentials = acquire(
            api,
            &name,
            ACCEPT,
            &[(c"keytab", self.keytab.as_os_str().as_bytes())],
        )?;
        Ok(Box::new(Context {
            api,
            handle: null_mut(),
            credentials,
            target: None,
            service: self.service.clone(),
            has_local_fault: false,
        }))
    }
}

/// A client's settings. Without a keytab it uses the ticket of `kinit`.
#[derive(Clone, Debug, Default)]
pub struct Kerberos {
    /// The first part of the brokers' principals, usually `kafka`.
    pub service: String,
    /// By default the one of the cache, or the first of the keytab.
    pub principal: Option<String>,
    /// The library gets and renews tickets with it, and keeps them in memory.
    pub keytab: Option<PathBuf>,
    /// Replaces the default cache of `kinit`.
    pub cache: Option<String>,
}

impl Kerberos {
    /// Begins a login to a broker.
    ///
    /// # Errors
    /// The library is missing, or there is no ticket.
    pub fn initiate(&self, host: &str) -> Result<Box<dyn kerberos::Context>, String> {
        // Threads that fill one cache at once would each reset it.
        static FILLING: Mutex<()> = Mutex::new(());
        let _turn = FILLING.lock().unwrap_or_else(PoisonError::into_inner);
        let api = api()?;
        let own_cache = format!("MEMORY:highwater {:?} {:?}", self.keytab, self.principal);
        let sources = match &self.keytab {
            Some(keytab) => vec![
                (c"client_keytab", keytab.as_os_str().as_bytes()),
                (c"ccache", own_cache.as_bytes()),
            ],
            None => Vec::from_iter(self.cache.as_ref().map(|it| (c"ccache", it.as_bytes()))),
        };
        let name = import(api, self.principal.as_deref(), &PRINCIPAL)?;
        let credentials = acquire(api, &name, INITIATE, &sources)
            .map_err(|why| format!("{why}; run `kinit`, or check the keytab and the principal"))?;
        let target = Some(import(
            api,
            Some(&format!("{}@{host}", self.service)),
            &SERVICE,
        )?);
        Ok(Box::new(Context {
            api,
            handle: null_mut(),
            credentials,
            target,
            service: self.service.clone(),
            has_local_fault: false,
        }))
    }
}

#[derive(Debug)]
struct Context {
    api: &'static Api,
    handle: Pointer,
    credentials: Handle,
    /// Only of a client.
    target: Option<Handle>,
    service: String,
    has_local_fault: bool,
}

// SAFETY: the library's objects may move between threads, and this value is their only owner.
unsafe impl Send for Context {}
// SAFETY: every use of the objects takes `&mut self`.
unsafe impl Sync for Context {}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the handle is this value's, or null, for which the call only returns an error.
        unsafe { (self.api.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
    }
}

impl kerberos::Context for Context {
    fn step(&mut self, token: &[u8]) -> Result<Step, String> {
        let Context {
            api,
            handle,
            credentials,
            target,
            service,
            has_local_fault,
        } = self;
        let (input, mut output) = (&Input::of(token), Output::default());
        let mut client = Handle(null_mut(), api.gss_release_name);
        let mut status = 0;
        // SAFETY: the handles are valid or null, the buffers live for the call, and the nulls are optional.
        let result = api.call(|minor| unsafe {
            let major = match target {
                Some(target) => (api.gss_init_sec_context)(
                    minor,
                    credentials.0,
                    handle,
                    target.0,
                    &KERBEROS,
                    MUTUAL | INTEGRITY,
                    0,
                    null_mut(),
                    input,
                    null_mut(),
                    &mut output,
                    null_mut(),
                    null_mut(),
                ),
                None => (api.gss_accept_sec_context)(
                    minor,
                    handle,
                    credentials.0,
                    input,
                    null_mut(),
                    &mut client.0,
                    null_mut(),
                    &mut output,
                    null_mut(),
                    null_mut(),
                    null_mut(),
                ),
            };
            status = (*minor).cast_signed();
            major
        });
        *has_local_fault = result
            .as_ref()
            .is_err_and(|why| is_local_fault(status, why, service));
        let is_complete = result?;

        let mut name = Output::default();
        if is_complete && target.is_none() {
            // SAFETY: a complete context has returned a name.
            api.call(|minor| unsafe {
                (api.gss_display_name)(minor, client.0, &mut name, null_mut())
            })?;
        }
        Ok(Step {
            token: output.to_vec(),
            is_complete,
            client: String::from_utf8(name.to_vec()).map_err(|_| "the principal is not UTF-8")?,
        })
    }

    fn has_local_fault(&self) -> bool {
        self.has_local_fault
    }

    fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let mut output = Output::default();
        // SAFETY: the library rejects a context that is not complete, and the buffers live for the call.
        self.api.call(|minor| unsafe {
            (self.api.gss_wrap)(
                minor,
                self.handle,
                0,
                0,
                &Input::of(message),
                null_mut(),
                &mut output,
            )
        })?;
        Ok(output.to_vec())
    }

    fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let mut output = Output::default();
        // SAFETY: as in `sign`.
        self.api.call(|minor| unsafe {
            (self.api.gss_unwrap)(
                minor,
                self.handle,
                &Input::of(token),
                &mut output,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(output.to_vec())
    }
}
