//! Divides the large tables of the image into the parts of a snapshot.

/// The entries of a table that one part covers.
pub(super) const PART_ENTRIES: usize = 128;

/// Visits the entries of one part, and returns the first entry of the next.
pub(super) fn take_part<T>(
    mut entries: impl Iterator<Item = T>,
    visit: impl FnMut(T),
) -> Option<T> {
    entries.by_ref().take(PART_ENTRIES).for_each(visit);
    entries.next()
}
