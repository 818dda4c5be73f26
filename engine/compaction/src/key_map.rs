//! The last offset of each key in the range of a pass: an open-addressing table of fixed size.
//!
//! Keys are known only by a 128-bit hash, and a collision would lose a record. So the hash is keyed with a
//! random secret. 32 bits choose the slot and the other 96 are stored in it.

use highwater_base::Offset;
use siphasher::sip128::SipHasher13;

const SLOT_BYTES: usize = size_of::<Slot>();
/// The table is allocated and freed in pages of this many slots, one page at a time.
const PAGE_SLOTS: usize = 4096;
/// The table is full at this share of its slots.
const LOAD_PERCENT: usize = 85;

/// The hash of a key.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyHash(u64, u64);

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    high: u64,
    low: u32,
    /// The offset after the key's last record, from the start of the range; 0 in an empty slot.
    end: u32,
}

/// See the module.
#[derive(Debug)]
pub struct KeyMap {
    hasher: SipHasher13,
    from: Offset,
    slots: usize,
    pages: Vec<Box<[Slot]>>,
    len: usize,
}

impl KeyMap {
    /// A map for so many keys at offsets from `from` on. [`KeyMap::grow`] allocates it.
    #[must_use]
    pub fn new(secret: [u64; 2], from: Offset, keys: usize) -> KeyMap {
        KeyMap {
            hasher: SipHasher13::new_with_keys(secret[0], secret[1]),
            from,
            slots: (keys * 100).div_ceil(LOAD_PERCENT) + 1,
            pages: Vec::new(),
            len: 0,
        }
    }

    /// How many keys fit into so much memory.
    #[must_use]
    pub fn keys_in(bytes: usize) -> usize {
        (bytes / SLOT_BYTES).saturating_sub(1) * LOAD_PERCENT / 100
    }

    /// Allocates one more page. False when the map is whole.
    pub fn grow(&mut self) -> bool {
        let missing = self.slots.saturating_sub(self.pages.len() * PAGE_SLOTS);
        if missing > 0 {
            self.pages
                .push(vec![Slot::default(); missing.min(PAGE_SLOTS)].into());
        }
        missing > 0
    }

    /// Frees one page. False when none was left.
    pub fn shrink(&mut self) -> bool {
        self.pages.pop().is_some()
    }

    /// The number of keys.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.len
    }

    /// The first offset of its range.
    #[must_use]
    pub fn from(&self) -> Offset {
        self.from
    }

    /// Whether so many new keys below an offset fit.
    #[must_use]
    pub fn has_room(&self, keys: usize, end: Offset) -> bool {
        self.len + keys <= (self.slots - 1) * LOAD_PERCENT / 100
            && end.0 - self.from.0 <= i64::from(u32::MAX)
    }

    /// The hash of a key under this map's secret.
    #[inline]
    #[must_use]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        let (high, low) = self.hasher.hash(key).as_u64();
        KeyHash(high, low)
    }

    #[inline]
    fn home(&self, hash: KeyHash) -> usize {
        (((hash.1 >> 32) * self.slots as u64) >> 32) as usize
    }

    #[inline]
    fn slot(&self, at: usize) -> &Slot {
        &self.pages[at / PAGE_SLOTS][at % PAGE_SLOTS]
    }

    /// Loads the slots of several keys into the processor's cache at once.
    #[inline]
    pub fn prefetch(&self, hashes: impl Iterator<Item = KeyHash>) {
        std::hint::black_box(hashes.fold(0, |any, hash| any | self.slot(self.home(hash)).end));
    }

    /// The slot of a key, or the empty one where it belongs. One slot always stays empty.
    #[inline]
    fn find(&self, hash: KeyHash) -> usize {
        let mut at = self.home(hash);
        loop {
            let slot = self.slot(at);
            if slot.end == 0 || (slot.high, slot.low) == (hash.0, hash.1 as u32) {
                return at;
            }
            at = if at + 1 == self.slots { 0 } else { at + 1 };
        }
    }

    /// Notes a record. Offsets ascend, and [`KeyMap::has_room`] was asked.
    #[inline]
    pub fn insert(&mut self, hash: KeyHash, offset: Offset) {
        let at = self.find(hash);
        let slot = &mut self.pages[at / PAGE_SLOTS][at % PAGE_SLOTS];
        self.len += usize::from(slot.end == 0);
        *slot = Slot {
            high: hash.0,
            low: hash.1 as u32,
            end: (offset.0 - self.from.0 + 1) as u32,
        };
        assert!(self.len < self.slots, "a batch is mapped only if it fits");
    }

    /// The last offset of a key in the range.
    #[inline]
    #[must_use]
    pub fn last(&self, hash: KeyHash) -> Option<Offset> {
        let end = self.slot(self.find(hash)).end;
        (end > 0).then(|| self.from.plus(i64::from(end) - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_knows_the_last_offset_of_each_key_within_its_memory() {
        for bytes in [64, 1000, 200_000] {
            let keys = KeyMap::keys_in(bytes);
            let mut map = KeyMap::new([1, 2], Offset(500), keys);
            while map.grow() {}
            assert!(map.slots * SLOT_BYTES <= bytes && map.has_room(keys, Offset(600)));
            for at in 0..2 * keys {
                map.insert(
                    map.hash(&(at % keys).to_le_bytes()),
                    Offset(500 + at as i64),
                );
            }
            assert!(map.keys() == keys && !map.has_room(1, Offset(600)));
            for key in 0..2 * keys {
                let expected = (key < keys).then_some(Offset(500 + (keys + key) as i64));
                assert_eq!(map.last(map.hash(&key.to_le_bytes())), expected);
            }
        }
    }
}
