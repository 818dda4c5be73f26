//! Grows the tables that have one entry for each [`LogId`].
//!
//! A vector that doubles copies its entries into new pages, which takes milliseconds with thousands of
//! logs. So a large table reserves address space once. Pages that no log uses take no memory.

use crate::LogId;

/// Up to so many entries, a table doubles as usual.
const DOUBLED_MAX: usize = 512;
/// More than the logs that a core can serve.
const RESERVED: usize = 1 << 17;

/// The entry of a log. The table grows up to it with default values.
pub fn entry<T: Default>(table: &mut Vec<T>, log: LogId) -> &mut T {
    let index = log.0 as usize;
    if table.len() <= index {
        if index >= DOUBLED_MAX {
            table.reserve(RESERVED.saturating_sub(table.len()));
        }
        table.resize_with(index + 1, T::default);
    }
    &mut table[index]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_table_does_not_move() {
        let mut table = Vec::new();
        *entry(&mut table, LogId(DOUBLED_MAX as u32)) = 7u64;
        let place = table.as_ptr();

        (0..100_000).for_each(|log| *entry(&mut table, LogId(log)) += 1);
        assert_eq!((table.as_ptr(), table[DOUBLED_MAX]), (place, 8));
    }
}
