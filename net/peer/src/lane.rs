//! One end of a connection between two nodes: which alias stands for which partition, in both directions.

use highwater_base::{Epoch, Offset};
use highwater_consensus::{Ack, Lead, Message, Partition};

use crate::fields::{Fields, put, put_partition};
use crate::frame::{Entries, FIRST_OFFSET, Frame};
use crate::{FrameError, PartitionMap};

pub(crate) const LEAD: u8 = 1;
pub(crate) const ACKNOWLEDGEMENT: u8 = 2;
pub(crate) const COMMIT: u8 = 3;
pub(crate) const OUTBID: u8 = 4;
pub(crate) const BATCHES: u8 = 5;
pub(crate) const CONFIRM: u8 = 14;
pub(crate) const CONFIRMED: u8 = 15;
/// In front of an entry that is about a partition whose voters were changed: the version of its metadata,
/// which is 0 where nothing says it. Nodes that know no such changes understand everything until then.
pub(crate) const AT_VERSION: u8 = 19;

/// See the module. Frames are decoded in the order in which they were encoded at the other end.
#[derive(Debug, Default)]
pub struct Lane {
    /// What this node leads the other one in: the alias of each, and back.
    aliases: PartitionMap<u32>,
    led_here: Vec<Partition>,
    /// What the other node leads this one in, and in which epoch.
    led_there: Vec<(Partition, Epoch)>,
    /// The other way round, for what is answered.
    answers: PartitionMap<u32>,
}

impl Lane {
    /// The alias under which this node leads the other one from now on.
    fn lead(&mut self, partition: Partition) -> u32 {
        if let Some(alias) = self.aliases.get(&partition) {
            return *alias;
        }
        let alias = self.led_here.len() as u32;
        self.aliases.insert(partition, alias);
        self.led_here.push(partition);
        alias
    }

    /// The alias under which it does.
    fn alias(&self, partition: Partition) -> u32 {
        let alias = self.aliases.get(&partition);
        *alias.expect("a leader says first that it leads")
    }

    /// Puts a message into a frame. What a follower says to a leader that has not spoken since they are
    /// connected is left out: it will be asked.
    ///
    /// # Panics
    /// When a leader sends something else before it has said that it leads.
    pub fn encode(&mut self, frame: &mut Frame, partition: Partition, message: &Message) {
        let out = &mut frame.entries;
        let answered = self.answers.get(&partition);
        match message {
            Message::Lead(lead) => encode_lead(out, self.lead(partition), partition, lead),
            Message::Ack(ack) => {
                let Some(alias) = answered else { return };
                put_version(out, ack.version);
                out.push(ACKNOWLEDGEMENT);
                put(out, alias.to_le_bytes());
                put(out, ack.epoch.0.to_le_bytes());
                put(out, ack.held.0.to_le_bytes());
                put(out, ack.durable.0.to_le_bytes());
                put(out, ack.end.0.to_le_bytes());
                out.push(u8::from(ack.resend));
            }
            Message::Commit {
                upto, log_start, ..
            } => {
                out.push(COMMIT);
                put(out, self.alias(partition).to_le_bytes());
                put(out, upto.0.to_le_bytes());
                put(out, log_start.0.to_le_bytes());
            }
            Message::Outbid { epoch, promised } => {
                let Some(alias) = answered else { return };
                out.push(OUTBID);
                put(out, alias.to_le_bytes());
                put(out, epoch.0.to_le_bytes());
                put(out, promised.0.to_le_bytes());
            }
            Message::Confirm { round, .. } => {
                out.push(CONFIRM);
                put(out, self.alias(partition).to_le_bytes());
                put(out, round.to_le_bytes());
            }
            Message::Confirmed { epoch, round } => {
                let Some(alias) = answered else { return };
                out.push(CONFIRMED);
                put(out, alias.to_le_bytes());
                put(out, epoch.0.to_le_bytes());
                put(out, round.to_le_bytes());
            }
        }
    }

    /// Announces batches in a frame: `bytes` of them, the first with offset `first`. The sender puts them
    /// behind the frame, in the order in which they were announced.
    ///
    /// # Panics
    /// As [`Lane::encode`].
    pub fn announce(
        &self,
        frame: &mut Frame,
        partition: Partition,
        committed: Offset,
        (first, bytes): (Offset, usize),
    ) {
        let behind = (committed.0 - first.0).clamp(i64::from(i32::MIN), i64::from(i32::MAX));
        frame.batch_bytes += bytes;
        let out = &mut frame.entries;
        out.push(BATCHES);
        put(out, self.alias(partition).to_le_bytes());
        put(out, (bytes as u32).to_le_bytes());
        put(out, (behind as i32).to_le_bytes());
    }

    /// Reads a whole frame, without its length, as connections give it to their host.
    ///
    /// # Errors
    /// It is damaged, or no node sends such a thing. Nothing may be read from this connection any more.
    pub fn decode<'a>(&'a mut self, frame: &'a [u8]) -> Result<Entries<'a>, FrameError> {
        let of = "its header";
        let mut header = Fields { rest: frame, of };
        let (crc, entry_bytes) = (header.u32()?, header.u32()? as usize);
        let parts = header.rest.split_at_checked(entry_bytes);
        let (entries, batches) = parts.ok_or(FrameError::Truncated("its entries"))?;
        let found = highwater_base::crc::crc32c(entries);
        if found != crc {
            return Err(FrameError::Crc { said: crc, found });
        }
        Ok(Entries {
            lane: self,
            entries,
            batches,
        })
    }

    /// The other node leads a partition under this alias.
    pub(crate) fn note_lead(
        &mut self,
        alias: u32,
        partition: Partition,
        epoch: Epoch,
    ) -> Result<(), FrameError> {
        let known = self.led_there.len();
        match self.led_there.get_mut(alias as usize) {
            Some(led) if led.0 == partition => led.1 = epoch,
            None if alias as usize == known && self.answers.get(&partition).is_none() => {
                self.led_there.push((partition, epoch));
                self.answers.insert(partition, alias);
            }
            Some(_) | None => return Err(FrameError::Alias(alias)),
        }
        Ok(())
    }

    /// What the other node leads under this alias, and in which epoch.
    pub(crate) fn led_there(&self, alias: u32) -> Result<(Partition, Epoch), FrameError> {
        let led = self.led_there.get(alias as usize);
        led.copied().ok_or(FrameError::Alias(alias))
    }

    /// What this node leads under it.
    pub(crate) fn led_here(&self, alias: u32) -> Result<Partition, FrameError> {
        let led = self.led_here.get(alias as usize);
        led.copied().ok_or(FrameError::Alias(alias))
    }
}

pub(crate) fn put_version(out: &mut Vec<u8>, version: u32) {
    if version != 0 {
        out.push(AT_VERSION);
        put(out, version.to_le_bytes());
    }
}

fn encode_lead(out: &mut Vec<u8>, alias: u32, partition: Partition, lead: &Lead) {
    put_version(out, lead.version);
    out.push(LEAD);
    put(out, alias.to_le_bytes());
    put_partition(out, partition);
    put(out, lead.epoch.0.to_le_bytes());
    for offset in [lead.first, lead.end, lead.committed] {
        put(out, offset.0.to_le_bytes());
    }
    put(out, (lead.epochs.len() as u32).to_le_bytes());
    for (epoch, first) in &lead.epochs {
        put(out, epoch.0.to_le_bytes());
        put(out, first.0.to_le_bytes());
    }
}

pub(crate) fn decode_lead(
    fields: &mut Fields<'_>,
    version: u32,
) -> Result<(u32, Partition, Lead), FrameError> {
    let alias = fields.u32()?;
    let partition = fields.partition()?;
    let (epoch, first) = (fields.epoch()?, fields.offset()?);
    let (end, committed) = (fields.offset()?, fields.offset()?);
    let count = fields.u32()?;
    // Not more room than the frame has bytes.
    let mut epochs = Vec::with_capacity((count as usize).min(fields.rest.len() / 12));
    for _ in 0..count {
        epochs.push((fields.epoch()?, fields.offset()?));
    }
    let lead = Lead {
        epoch,
        epochs,
        first,
        end,
        committed,
        version,
    };
    Ok((alias, partition, lead))
}

pub(crate) fn decode_acknowledgement(
    fields: &mut Fields<'_>,
    version: u32,
) -> Result<(u32, Ack), FrameError> {
    let alias = fields.u32()?;
    let ack = Ack {
        epoch: fields.epoch()?,
        version,
        held: fields.epoch()?,
        durable: fields.offset()?,
        end: fields.offset()?,
        resend: fields.take::<1>()? != [0],
    };
    Ok((alias, ack))
}

impl Lane {
    /// Looks at the unverified head of a frame of `len` bytes. If its first entry has all of its batches,
    /// returns their partition and their position in the frame.
    #[must_use]
    pub fn sole_batches(&self, head: &[u8], len: usize) -> Option<(Partition, usize)> {
        let mut fields = Fields {
            rest: head,
            of: "its head",
        };
        let (_crc, entry_bytes) = (fields.u32().ok()?, fields.u32().ok()? as usize);
        let start = head.len() - fields.rest.get(entry_bytes..)?.len();
        let [FIRST_OFFSET, .., BATCHES]: [u8; 10] = fields.take().ok()? else {
            return None;
        };
        let (partition, _) = self.led_there(fields.u32().ok()?).ok()?;
        (start + fields.u32().ok()? as usize == len).then_some((partition, start))
    }
}
