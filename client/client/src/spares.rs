//! Vectors that are used again, so that a steady load does not allocate.

const COUNT_MAX: usize = 1024;
const BYTES_MAX: usize = 32 << 20;

#[derive(Debug)]
pub(crate) struct Spares<T> {
    vectors: Vec<Vec<T>>,
    capacity: usize,
}

impl<T> Default for Spares<T> {
    fn default() -> Self {
        Spares {
            vectors: Vec::new(),
            capacity: 0,
        }
    }
}

impl<T> Spares<T> {
    /// An empty vector.
    pub fn take(&mut self) -> Vec<T> {
        let vector = self.vectors.pop().unwrap_or_default();
        self.capacity -= vector.capacity();
        vector
    }

    /// Drops a vector that is mostly unused, so that the memory of a burst is freed after it.
    pub fn give(&mut self, mut vector: Vec<T>) {
        let capacity = self.capacity + vector.capacity();
        let is_oversized = vector.capacity() > 64 * vector.len().max(256);
        if self.vectors.len() < COUNT_MAX && capacity * size_of::<T>() <= BYTES_MAX && !is_oversized
        {
            vector.clear();
            self.vectors.push(vector);
            self.capacity = capacity;
        }
    }
}
