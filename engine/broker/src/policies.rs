//! The features that a request consults on its way. Each owns its state, and borrows `Core`.

pub mod calls;
pub mod compaction;
pub mod guards;
pub mod quotas;

use crate::policies::calls::Calls;
use crate::policies::compaction::Compaction;
use crate::policies::guards::Guards;
use crate::policies::quotas::Quotas;

/// The policies of one core.
pub struct Policies {
    pub quotas: Quotas,
    pub calls: Calls,
    pub guards: Guards,
    pub compaction: Compaction,
}
