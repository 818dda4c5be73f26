//! Sorting off the hot path.
//!
//! The standard library compiles about 10 kB of code for each call of a sort. These calls share one.

use std::cmp::Ordering;

/// Stable sorts that allocate, and compare through a pointer.
pub trait ColdSort<T> {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.cold_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let mut sources = order(self.len(), &|one, other| compare(&self[one], &self[other]));
        for first in 0..self.len() {
            let mut at = first;
            while let source = std::mem::replace(&mut sources[at], at)
                && source != first
            {
                self.swap(at, source);
                at = source;
            }
        }
    }
}

#[inline(never)]
fn order(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..len);
    indexes.sort_by(|one, other| compare(*one, *other));
    indexes
}

/// Collects a B-tree by insertion, because `collect` compiles a sort of its own.
pub fn cold_collect<T, C: Default + Extend<T> + IntoIterator<Item = T>>(
    items: impl IntoIterator<Item = T>,
) -> C {
    let mut all = C::default();
    all.extend(items);
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    #[test]
    fn it_is_the_standard_stable_sort() {
        let mut prng = Prng::new(1);
        for len in 0..200 {
            let mut ours = Vec::from_iter((0..len).map(|at| (prng.below(20), at)));
            let mut wanted = ours.clone();
            ours.cold_sort_by_key(|it| it.0);
            wanted.sort_by_key(|it| it.0);
            assert_eq!(ours, wanted);
        }
    }
}
