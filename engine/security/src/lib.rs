//! Authentication, authorization and quotas, without I/O. `docs/internals/security.md` has the design.

#![forbid(unsafe_code)]

pub mod acl;
#[cfg(feature = "server")]
pub mod audit;
pub mod authorizer;
pub mod buckets;
pub mod groups;
pub mod kerberos;
#[cfg(feature = "server")]
pub mod kerberos_rules;
#[cfg(feature = "server")]
pub mod principal_rules;
pub mod quota;
pub mod sasl;
#[cfg(feature = "crypto")]
pub mod scram;
#[cfg(feature = "crypto")]
pub mod seal;
mod secret;
#[cfg(feature = "server")]
pub mod token;
#[cfg(feature = "crypto")]
pub mod users;

pub use sasl::Hash;
#[cfg(feature = "crypto")]
pub use secret::Nonces;
pub use secret::Secret;

/// The principal of a connection without credentials.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// The longest name of a user, a principal, a client id with a quota, or a resource in an ACL.
pub const NAME_BYTES_MAX: usize = 1024;

/// # Errors
/// The name is empty or too long.
pub fn check_name(field: &str, name: &str) -> Result<(), String> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(format!(
            "{field} has {bytes} bytes; allowed is 1 to {NAME_BYTES_MAX}"
        )),
    }
}
