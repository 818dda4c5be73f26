//! The features that a request consults on its way. Each owns its state, and borrows `Core`.

use crate::compaction::Compaction;
use crate::security::throttle::Quotas;
use crate::transactions::guards::Guards;

/// The policies of one core.
pub struct Policies {
    pub quotas: Quotas,
    pub guards: Guards,
    pub compaction: Compaction,
}
