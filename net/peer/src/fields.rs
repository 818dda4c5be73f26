//! Little-endian numbers, one behind the other.

use highwater_base::{Epoch, Offset, PartitionIndex, TopicId};
use highwater_consensus::Partition;

use crate::FrameError;

pub(crate) fn put<const N: usize>(out: &mut Vec<u8>, bytes: [u8; N]) {
    out.extend_from_slice(&bytes);
}

pub(crate) fn put_partition(out: &mut Vec<u8>, (topic, partition): Partition) {
    put(out, topic.0);
    put(out, partition.0.to_le_bytes());
}

/// Takes fields off the front of an entry.
#[derive(Clone, Debug)]
pub(crate) struct Fields<'a> {
    pub rest: &'a [u8],
    /// What is being read, for an error.
    pub of: &'static str,
}

impl<'a> Fields<'a> {
    /// Bytes behind their number.
    pub fn bytes(&mut self) -> Result<&'a [u8], FrameError> {
        let count = self.u32()? as usize;
        let taken = self.rest.split_at_checked(count);
        let (taken, rest) = taken.ok_or(FrameError::Truncated(self.of))?;
        self.rest = rest;
        Ok(taken)
    }

    pub fn take<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let taken = self.rest.split_first_chunk::<N>();
        let (taken, rest) = taken.ok_or(FrameError::Truncated(self.of))?;
        self.rest = rest;
        Ok(*taken)
    }

    pub fn u32(&mut self) -> Result<u32, FrameError> {
        self.take().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, FrameError> {
        self.take().map(u64::from_le_bytes)
    }

    pub fn partition(&mut self) -> Result<Partition, FrameError> {
        let topic = TopicId(self.take()?);
        let partition = i32::from_le_bytes(self.take()?);
        Ok((topic, PartitionIndex(partition)))
    }

    pub fn epoch(&mut self) -> Result<Epoch, FrameError> {
        self.u32().map(Epoch)
    }

    pub fn offset(&mut self) -> Result<Offset, FrameError> {
        self.take().map(|bytes| Offset(i64::from_le_bytes(bytes)))
    }
}
