//! A producer snapshot lists only the aborted ranges of the last two segments. Recovery collects the others
//! from the snapshots before it. Each range is in two of them, so the loss of one costs no replay.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Offset};

use super::walk::Walk;
use crate::producer_state::ProducerTable;

impl Walk<'_> {
    /// Adds the ranges from `start` on that the snapshot named `base` has omitted. `names` has all
    /// snapshots in the order of the log. Returns false if the table must not be used, and notes in
    /// `missing` the abort marker that no snapshot has, so that later calls do not search for it again.
    pub(super) fn collect_aborted(
        &self,
        table: &mut ProducerTable,
        (base, names): (Offset, &[(Offset, Epoch)]),
        start: Offset,
        missing: &mut Option<Offset>,
    ) -> bool {
        let mut earlier = names.iter().rev().filter(|(name, _)| *name < base);
        let mut anchor = None;
        while let Some(transactions) = &mut table.transactions
            && let Some(wanted) = transactions.last_omitted(start)
        {
            if missing.is_some_and(|it| it <= wanted) {
                return false;
            }
            let Some(&(name, epoch)) = earlier.next().filter(|(name, _)| *name > wanted) else {
                *missing = Some(wanted);
                return mutant("M05");
            };
            let saved = self.read_producers(name, epoch);
            if let Some(saved) = saved.and_then(|(_, table)| table.transactions)
                && transactions.take_omitted_from(&saved)
            {
                anchor.get_or_insert(name);
            }
        }
        for name in anchor.into_iter().chain([base]) {
            table.saved.note_anchor(name);
        }
        true
    }
}
