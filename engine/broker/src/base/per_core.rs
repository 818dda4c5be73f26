//! Collects one value for each core that a request involves, at a cost that does not grow with the others.

use highwater_base::CoreId;

/// Values by core, in the order of their first use.
#[derive(Debug)]
pub struct PerCore<T> {
    values: Vec<(CoreId, T)>,
    /// Each core's index in `values`. It is stale unless that entry names the core.
    indices: Vec<u16>,
}

impl<T> Default for PerCore<T> {
    fn default() -> PerCore<T> {
        PerCore {
            values: Vec::new(),
            indices: Vec::new(),
        }
    }
}

impl<T> PerCore<T> {
    /// The value of a core, which `make` gives if it has none.
    pub fn entry(&mut self, core: CoreId, make: impl FnOnce() -> T) -> &mut T {
        let number = usize::from(core.0);
        if self.indices.len() <= number {
            self.indices.resize(number + 1, 0);
        }
        let index = &mut self.indices[number];
        if self
            .values
            .get(usize::from(*index))
            .is_none_or(|(known, _)| *known != core)
        {
            *index = self.values.len() as u16;
            self.values.push((core, make()));
        }
        &mut self.values[usize::from(*index)].1
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn drain(&mut self) -> impl Iterator<Item = (CoreId, T)> {
        self.values.drain(..)
    }
}
