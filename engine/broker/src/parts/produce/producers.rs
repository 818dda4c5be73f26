//! Charges a new producer to the party that has sent its first batch.
//!
//! The party is looked up only if a batch adds a producer or begins its first transaction, so the usual
//! append pays nothing for this.

use highwater_base::account::Account;
use highwater_store::{AppendError, Appended, Store};

use super::pending::{Place, ProduceOrigin};
use super::{Produces, waiting};
use crate::core::Core;

impl Produces {
    /// Runs `append`, and runs it again with the reserve if the node is short of room for producers.
    #[inline]
    pub(super) fn append_charged(
        &mut self,
        core: &mut Core,
        place: &Place<'_>,
        producer_id: i64,
        append: impl Fn(&mut Store) -> Result<Appended, AppendError>,
    ) -> Result<Appended, AppendError> {
        let payable = |core: &Core| core.store.producer_memory().payable_appends;
        let before = payable(core);

        let mut result = append(&mut core.store);
        if matches!(result, Err(AppendError::TooManyProducers))
            && let Some(account) = self.sender(core, place)
        {
            result = core.store.with_producer_reserve(Some(&account), &append);
        }

        if payable(core) > before
            && let Some(account) = self.sender(core, place)
        {
            core.store.charge_producer(place.log, producer_id, &account);
        }
        result
    }

    /// `None` if the batch has outlasted its request.
    #[cold]
    fn sender(&mut self, core: &Core, place: &Place<'_>) -> Option<Account> {
        let pending = waiting(&mut self.pending, place.key);
        match pending.origin {
            ProduceOrigin::Client(request) => core.connections.account(request.connection).cloned(),
            ProduceOrigin::Core(_) => pending.forward.as_ref()?.account.clone(),
            ProduceOrigin::Answered => None,
        }
    }
}
