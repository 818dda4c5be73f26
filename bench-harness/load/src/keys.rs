//! The keys of records, and how often each one comes.

use std::fmt;
use std::hash::BuildHasher;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_cli_base::text_file;
use rustc_hash::FxBuildHasher;

/// Zipf's law takes eight bytes of memory for each.
pub const KEYS_MAX: usize = 10_000_000;
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Debug)]
pub struct Keys {
    /// Without them, the keys are `key-0`, `key-1` and so on.
    names: Option<Arc<[String]>>,
    count: usize,
    order: Order,
}

#[derive(Clone, Debug)]
enum Order {
    Uniform,
    InTurn,
    /// `sums` has each key's weight plus those of the keys before it.
    Zipf {
        exponent: f64,
        sums: Arc<[f64]>,
    },
}

impl Keys {
    /// All are equally frequent.
    pub fn numbered(count: usize) -> Keys {
        Keys {
            names: None,
            count,
            order: Order::Uniform,
        }
    }

    /// One key in each line that is not empty.
    pub fn of_file(path: &Path) -> Result<Keys, String> {
        let text = text_file::read(path, FILE_BYTES_MAX)?;
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
        let names: Arc<[String]> = lines.take(KEYS_MAX + 1).map(String::from).collect();
        if !(1..=KEYS_MAX).contains(&names.len()) {
            return Err(format!(
                "write 1 to {KEYS_MAX} keys into it, one in each line"
            ));
        }
        Ok(Keys {
            count: names.len(),
            names: Some(names),
            order: Order::Uniform,
        })
    }

    pub fn in_turn(self) -> Keys {
        Keys {
            order: Order::InTurn,
            ..self
        }
    }

    /// The Nth key has the weight `1 / N ^ exponent`.
    pub fn by_zipf(self, exponent: f64) -> Keys {
        let sums = (1..=self.count).scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-exponent);
            Some(*sum)
        });
        let sums = sums.collect();
        Keys {
            order: Order::Zipf { exponent, sums },
            ..self
        }
    }

    /// Replaces `key` by that of a producer's record, which has had `sent` before it.
    pub fn choose(&self, sent: u64, random: &mut Prng, key: &mut Vec<u8>) {
        let index = match &self.order {
            Order::Uniform => random.below(self.count as u64) as usize,
            Order::InTurn => (sent % self.count as u64) as usize,
            Order::Zipf { sums, .. } => {
                let point = random.next_u64() as f64 / u64::MAX as f64 * sums[self.count - 1];
                sums.partition_point(|sum| *sum < point)
            }
        };

        key.clear();
        match &self.names {
            Some(names) => key.extend_from_slice(names[index].as_bytes()),
            None => write!(key, "key-{index}").expect("a vector takes every byte"),
        }
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.count)?;
        if let Some(names) = &self.names {
            write!(
                out,
                " of a file with the hash {:08x}",
                FxBuildHasher.hash_one(names) as u32
            )?;
        }
        write!(out, ", ")?;
        match &self.order {
            Order::Uniform => write!(out, "uniform"),
            Order::InTurn => write!(out, "in turn"),
            Order::Zipf { exponent, .. } => write!(out, "Zipf {exponent}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentages of the first three keys.
    fn shares(keys: &Keys) -> [u64; 3] {
        let (mut random, mut key, mut counts) = (Prng::new(1), Vec::new(), [0; 3]);
        for sent in 0..100_000 {
            keys.choose(sent, &mut random, &mut key);
            counts[usize::from(key[4] - b'0')] += 1;
        }
        counts.map(|it| (it + 500) / 1000)
    }

    #[test]
    fn keys_come_as_often_as_their_order_says() {
        assert_eq!(shares(&Keys::numbered(3)), [33; 3]);
        assert_eq!(shares(&Keys::numbered(2).in_turn()), [50, 50, 0]);
        // The weights are 1, 1/4 and 1/9.
        assert_eq!(shares(&Keys::numbered(3).by_zipf(2.0)), [73, 18, 8]);
    }
}
