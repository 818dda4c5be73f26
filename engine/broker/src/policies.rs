//! The features that a request consults on its way. Each owns its state, and borrows `Core`.

use crate::security::throttle::Quotas;

/// The policies of one core.
pub struct Policies {
    pub quotas: Quotas,
}
