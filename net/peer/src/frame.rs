//! A frame on its way out, and the entries of one that has arrived.

use highwater_base::{Digest, Epoch, Offset};
use highwater_consensus::{Ballot, Message, Partition, VoterSet};
use highwater_membership::{Order, Report, SyncState};

use crate::fields::{Fields, put, put_partition};
use crate::generation::{GenerationEntry, PIECE, STATUS};
use crate::hello::Hello;
use crate::lane::{
    ACKNOWLEDGEMENT, AT_VERSION, BATCHES, COMMIT, CONFIRM, CONFIRMED, LEAD, Lane, OUTBID,
    decode_acknowledgement, decode_lead,
};
use crate::{FrameError, HEADER_BYTES, election};

pub(crate) const REQUEST: u8 = 12;
pub(crate) const REPLY: u8 = 13;
pub(crate) const IN_SYNC: u8 = 16;
pub(crate) const ASK: u8 = 17;
pub(crate) const ANSWER: u8 = 18;
pub(crate) const MISSING: u8 = 22;
pub(crate) const FOUND: u8 = 23;
pub(crate) const DIGEST: u8 = 24;
pub(crate) const FIRST_OFFSET: u8 = 25;
const CORRUPT: u8 = 26;
const PRODUCERS_REQUEST: u8 = 27;
const PRODUCERS: u8 = 28;
const SYNC_STATE: u8 = 29;
const DETACHED: u8 = 30;
const CALL: u8 = 35;

/// Entries that go out together. Its buffer is used again and again.
#[derive(Debug, Default)]
pub struct Frame {
    pub(crate) entries: Vec<u8>,
    pub(crate) batch_bytes: usize,
}

impl Frame {
    /// Whether nothing is in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Bytes of it on the wire, batches included.
    #[must_use]
    pub fn bytes(&self) -> usize {
        HEADER_BYTES + self.entries.len() + self.batch_bytes
    }

    /// The host of one node wants something of that of the other, which replies with the same ticket.
    pub fn request(&mut self, ticket: u64, body: &[u8]) {
        self.between_hosts(REQUEST, ticket, body);
    }

    /// What came of it.
    pub fn reply(&mut self, ticket: u64, body: &[u8]) {
        self.between_hosts(REPLY, ticket, body);
    }

    /// A call to the leader of a partition, or its reply.
    pub fn call(&mut self, body: &[u8]) {
        self.entries.push(CALL);
        put(&mut self.entries, (body.len() as u32).to_le_bytes());
        self.entries.extend_from_slice(body);
    }

    /// Whether the replicas of this node lack nothing that their leaders had when they came to lead them.
    pub fn in_sync(&mut self, is_in_sync: bool) {
        self.entries.extend([IN_SYNC, u8::from(is_in_sync)]);
    }

    /// The same by partition.
    pub fn sync_state(&mut self, state: &SyncState) {
        self.entries.push(SYNC_STATE);
        for list in [&state.behind, &state.arrived] {
            put(&mut self.entries, (list.len() as u32).to_le_bytes());
            list.iter()
                .for_each(|it| put_partition(&mut self.entries, *it));
        }
    }

    /// Whether this node has lost contact with the controller.
    pub fn detached(&mut self, is_detached: bool) {
        self.entries.extend([DETACHED, u8::from(is_detached)]);
    }

    /// Asks whether the other node is there.
    pub fn ask(&mut self, question: u64) {
        self.entries.push(ASK);
        put(&mut self.entries, question.to_le_bytes());
    }

    /// This node is there, and has got the question.
    pub fn answer(&mut self, question: u64) {
        self.entries.push(ANSWER);
        put(&mut self.entries, question.to_le_bytes());
    }

    /// Begins an entry about a place in a log.
    fn place(&mut self, kind: u8, partition: Partition, offset: Offset) {
        self.entries.push(kind);
        put_partition(&mut self.entries, partition);
        put(&mut self.entries, offset.0.to_le_bytes());
    }

    /// Asks for committed batches that the log of this node had at an offset and behind it.
    pub fn missing(&mut self, partition: Partition, from: Offset) {
        self.place(MISSING, partition, from);
    }

    /// The base offset of the batches that are announced next. Their own CRCs do not cover it.
    pub fn first_offset(&mut self, first: Offset) {
        self.entries.push(FIRST_OFFSET);
        put(&mut self.entries, first.0.to_le_bytes());
    }

    /// Reports to the leader that the batch at `offset` arrived corrupt.
    pub fn corrupt(&mut self, partition: Partition, offset: Offset) {
        self.place(CORRUPT, partition, offset);
    }

    /// Asks the leader for the producer state of the batches before `offset`.
    pub fn request_producers(&mut self, partition: Partition, offset: Offset) {
        self.place(PRODUCERS_REQUEST, partition, offset);
    }

    /// The response.
    pub fn producers(&mut self, partition: Partition, offset: Offset, state: &[u8]) {
        self.place(PRODUCERS, partition, offset);
        put(&mut self.entries, (state.len() as u32).to_le_bytes());
        self.entries.extend_from_slice(state);
    }

    /// The answer: so many bytes of batches, which the sender puts behind the frame. None are there at the
    /// moment where it is 0, and never where it is `None`: they are damaged here, too.
    pub fn found(&mut self, partition: Partition, from: Offset, bytes: Option<usize>) {
        self.batch_bytes += bytes.unwrap_or(0);
        self.place(FOUND, partition, from);
        let out = &mut self.entries;
        out.push(u8::from(bytes.is_some()));
        put(out, (bytes.unwrap_or(0) as u32).to_le_bytes());
    }

    /// What this node has of a partition, for the other one to compare.
    pub fn digest(&mut self, partition: Partition, digest: Digest) {
        self.place(DIGEST, partition, digest.from);
        let out = &mut self.entries;
        put(out, digest.to.0.to_le_bytes());
        put(out, digest.checksum.to_le_bytes());
    }

    fn between_hosts(&mut self, kind: u8, ticket: u64, body: &[u8]) {
        let out = &mut self.entries;
        out.push(kind);
        put(out, ticket.to_le_bytes());
        put(out, (body.len() as u32).to_le_bytes());
        out.extend_from_slice(body);
    }

    /// Writes everything but the batches behind `out`, and empties the frame.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        put(out, ((self.bytes() - 4) as u32).to_be_bytes());
        put(
            out,
            highwater_base::crc::crc32c(&self.entries).to_le_bytes(),
        );
        put(out, (self.entries.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.entries);
        self.entries.clear();
        self.batch_bytes = 0;
    }
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    Message(Partition, Message),
    /// Whole batches of a leader, which nobody has looked at yet.
    Batches {
        partition: Partition,
        epoch: Epoch,
        /// What was committed when they were sent.
        committed: Offset,
        /// The base offset of the first one. Leaders send it from version 4 on.
        first: Option<Offset>,
        bytes: &'a [u8],
    },
    /// A follower received a corrupt batch at this offset.
    Corrupt(Partition, Offset),
    /// A follower asks for the producer state of the batches before this offset.
    ProducersRequest(Partition, Offset),
    /// The response, which only the store can read.
    Producers(Partition, Offset, &'a [u8]),
    /// About the generation of a compacted partition.
    Generation(Partition, GenerationEntry<'a>),
    /// The first of a connection.
    Hello(Hello),
    Report(Report),
    Order(Order),
    Ballot(Ballot),
    /// The nodes that keep the metadata log, as far as the other node knows.
    Voters(VoterSet),
    /// Whether the replicas of the other node have caught up.
    InSync(bool),
    /// The same by partition.
    SyncState(SyncState),
    /// Whether the other node has lost contact with the controller.
    Detached(bool),
    /// Whether this node is there; the number of the question.
    Ask(u64),
    /// The other one is.
    Answer(u64),
    /// Between the hosts of two nodes; nothing here knows what is in it.
    Request {
        ticket: u64,
        body: &'a [u8],
    },
    Reply {
        ticket: u64,
        body: &'a [u8],
    },
    /// For the host of any core, which decodes it.
    Call(&'a [u8]),
    /// What the other node has of a partition.
    Digest(Partition, Digest),
    /// The other node lacks what its log had from an offset on.
    Missing {
        partition: Partition,
        from: Offset,
    },
    /// Whole batches that this node lacks, from the one with that offset on. Nobody has looked at them
    /// yet. There may be none at the moment; `None` when they are damaged there as well.
    Found {
        partition: Partition,
        from: Offset,
        batches: Option<&'a [u8]>,
    },
}

fn sorted_partitions(fields: &mut Fields<'_>) -> Result<Vec<Partition>, FrameError> {
    let count = fields.u32()? as usize;
    if count > SyncState::PARTITIONS_MAX {
        return Err(FrameError::List(count));
    }
    let list = (0..count)
        .map(|_| fields.partition())
        .collect::<Result<Vec<_>, _>>()?;
    list.is_sorted()
        .then_some(list)
        .ok_or(FrameError::List(count))
}

/// The entries of a frame, in order.
#[derive(Debug)]
pub struct Entries<'a> {
    pub(crate) lane: &'a mut Lane,
    pub(crate) entries: &'a [u8],
    pub(crate) batches: &'a [u8],
}

impl<'a> Entries<'a> {
    /// The frame's batches were received elsewhere.
    pub fn replace_batches(&mut self, batches: &'a [u8]) {
        self.batches = batches;
    }

    /// The next entry.
    ///
    /// # Errors
    /// As [`Lane::decode`].
    pub fn take_next(&mut self) -> Result<Option<Entry<'a>>, FrameError> {
        let version = self.take_version()?;
        let Some((kind, rest)) = self.entries.split_first() else {
            return match self.batches.len() {
                0 => Ok(None),
                surplus => Err(FrameError::Surplus(surplus)),
            };
        };
        let of = "an entry";
        let mut fields = Fields { rest, of };
        let entry = match *kind {
            LEAD | ACKNOWLEDGEMENT | COMMIT | OUTBID | CONFIRM | CONFIRMED => {
                self.message(*kind, version, &mut fields)?
            }
            BATCHES => self.batches(None, &mut fields)?,
            FIRST_OFFSET => match (fields.offset()?, fields.take()?) {
                (first, [BATCHES]) => self.batches(Some(first), &mut fields)?,
                (_, [kind]) => return Err(FrameError::Kind(kind)),
            },
            REQUEST => {
                let ticket = fields.u64()?;
                let body = fields.bytes()?;
                Entry::Request { ticket, body }
            }
            REPLY => {
                let ticket = fields.u64()?;
                let body = fields.bytes()?;
                Entry::Reply { ticket, body }
            }
            CALL => Entry::Call(fields.bytes()?),
            IN_SYNC => Entry::InSync(fields.take()? != [0]),
            SYNC_STATE => Entry::SyncState(SyncState {
                behind: sorted_partitions(&mut fields)?,
                arrived: sorted_partitions(&mut fields)?,
            }),
            DETACHED => Entry::Detached(fields.take()? != [0]),
            ASK => Entry::Ask(fields.u64()?),
            ANSWER => Entry::Answer(fields.u64()?),
            MISSING | FOUND | DIGEST => self.of_damage(*kind, &mut fields)?,
            STATUS..=PIECE => self.of_generation(*kind, &mut fields)?,
            CORRUPT => Entry::Corrupt(fields.partition()?, fields.offset()?),
            PRODUCERS_REQUEST => Entry::ProducersRequest(fields.partition()?, fields.offset()?),
            PRODUCERS => Entry::Producers(fields.partition()?, fields.offset()?, fields.bytes()?),
            kind => election::decode(kind, version, &mut fields)?,
        };
        self.entries = fields.rest;
        Ok(Some(entry))
    }

    /// A message between two replicas.
    fn message(
        &mut self,
        kind: u8,
        version: u32,
        fields: &mut Fields<'_>,
    ) -> Result<Entry<'a>, FrameError> {
        Ok(match kind {
            LEAD => {
                let (alias, partition, lead) = decode_lead(fields, version)?;
                self.lane.note_lead(alias, partition, lead.epoch)?;
                Entry::Message(partition, Message::Lead(lead))
            }
            ACKNOWLEDGEMENT => {
                let (alias, ack) = decode_acknowledgement(fields, version)?;
                Entry::Message(self.lane.led_here(alias)?, Message::Ack(ack))
            }
            COMMIT => {
                let (partition, epoch) = self.lane.led_there(fields.u32()?)?;
                let commit = Message::Commit {
                    epoch,
                    upto: fields.offset()?,
                    log_start: fields.offset()?,
                };
                Entry::Message(partition, commit)
            }
            OUTBID => {
                let partition = self.lane.led_here(fields.u32()?)?;
                let outbid = Message::Outbid {
                    epoch: fields.epoch()?,
                    promised: fields.epoch()?,
                };
                Entry::Message(partition, outbid)
            }
            CONFIRM => {
                let (partition, epoch) = self.lane.led_there(fields.u32()?)?;
                let round = fields.u64()?;
                Entry::Message(partition, Message::Confirm { epoch, round })
            }
            CONFIRMED => {
                let partition = self.lane.led_here(fields.u32()?)?;
                let confirmed = Message::Confirmed {
                    epoch: fields.epoch()?,
                    round: fields.u64()?,
                };
                Entry::Message(partition, confirmed)
            }
            kind => return Err(FrameError::Kind(kind)),
        })
    }

    /// What stands in front of an entry.
    fn take_version(&mut self) -> Result<u32, FrameError> {
        let Some((&AT_VERSION, rest)) = self.entries.split_first() else {
            return Ok(0);
        };
        let of = "a version";
        let mut fields = Fields { rest, of };
        let version = fields.u32()?;
        self.entries = fields.rest;
        match self.entries.is_empty() {
            true => Err(FrameError::Truncated(of)),
            false => Ok(version),
        }
    }

    /// The next batches behind the frame.
    pub(crate) fn take_batches(&mut self, bytes: usize) -> Result<&'a [u8], FrameError> {
        let parts = self.batches.split_at_checked(bytes);
        let (bytes, rest) = parts.ok_or(FrameError::Truncated("its batches"))?;
        self.batches = rest;
        Ok(bytes)
    }

    /// What is missing of a log, the answer to that, or a digest.
    fn of_damage(&mut self, kind: u8, fields: &mut Fields<'_>) -> Result<Entry<'a>, FrameError> {
        let (partition, from) = (fields.partition()?, fields.offset()?);
        if kind == MISSING {
            return Ok(Entry::Missing { partition, from });
        }
        if kind == DIGEST {
            let (to, checksum) = (fields.offset()?, fields.u32()?);
            return Ok(Entry::Digest(partition, Digest { from, to, checksum }));
        }
        let has_them = fields.take()? != [0];
        let batches = self.take_batches(fields.u32()? as usize)?;
        Ok(Entry::Found {
            partition,
            from,
            batches: has_them.then_some(batches),
        })
    }

    fn batches(
        &mut self,
        first: Option<Offset>,
        fields: &mut Fields<'_>,
    ) -> Result<Entry<'a>, FrameError> {
        let (partition, epoch) = self.lane.led_there(fields.u32()?)?;
        let bytes = fields.u32()? as usize;
        let behind = i32::from_le_bytes(fields.take()?);
        let bytes = self.take_batches(bytes)?;
        let base = bytes.first_chunk::<8>();
        let base = base.ok_or(FrameError::Truncated("a batch"))?;
        let base = first.map_or(i64::from_be_bytes(*base), |first| first.0);
        let committed = base.saturating_add(i64::from(behind));
        Ok(Entry::Batches {
            partition,
            epoch,
            committed: Offset(committed),
            first,
            bytes,
        })
    }
}
