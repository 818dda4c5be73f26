//! What a part of a shard keeps beside each log of its core.

use std::ops::{Index, IndexMut};

use highwater_store::{LogId, log_table};

/// One value a log. A log that is opened begins with the default, also where its id was another's.
#[derive(Debug)]
pub struct LogMap<T>(Vec<T>);

impl<T> Default for LogMap<T> {
    fn default() -> LogMap<T> {
        LogMap(Vec::new())
    }
}

impl<T: Default> LogMap<T> {
    /// Makes room for a new log.
    pub fn open(&mut self, log: LogId) {
        *log_table::entry(&mut self.0, log) = T::default();
    }

    /// All ids are below this.
    pub fn id_count(&self) -> usize {
        self.0.len()
    }

    /// The values of all logs there ever were.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter()
    }

    /// The same, to change them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut()
    }
}

impl<T> Index<LogId> for LogMap<T> {
    type Output = T;

    fn index(&self, log: LogId) -> &T {
        &self.0[log.0 as usize]
    }
}

impl<T> IndexMut<LogId> for LogMap<T> {
    fn index_mut(&mut self, log: LogId) -> &mut T {
        &mut self.0[log.0 as usize]
    }
}
