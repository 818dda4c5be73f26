//! What the log keeps of one share group and partition.

use highwater_base::Timestamp;
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::stored;
use highwater_wire::writer::Fixed;

/// No log gets this far, and sums of such numbers do not overflow.
pub(crate) const OFFSET_MAX: i64 = 1 << 61;

/// Every record before `end` is finished, except those in `runs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryState {
    /// Random, and new after each load and reset. A save with another one is rejected.
    pub state_epoch: i64,
    /// The leader's name for its load, by which a repeated one is recognized.
    pub lease: i64,
    pub leader_epoch: i32,
    /// Grows with each save of one state epoch.
    pub sequence: i64,
    pub saved_ms: Timestamp,
    /// The first unfinished offset. Both are -1 until a leader has chosen where the group starts.
    pub start: i64,
    pub end: i64,
    /// The records in `runs`, and those of them that workers held. Before a leader has chosen the start,
    /// `unfinished` is [`DeliveryState::owed_since_ms`] instead.
    pub unfinished: i64,
    pub in_flight: i64,
    /// Totals since the last reset.
    pub redeliveries: i64,
    pub archived: i64,
    /// Unfinished records that retention or a deletion has removed: in a save those since the load, and in
    /// a description the total. It is stored apart, so [`DeliveryState::encode`] leaves it out.
    pub removed: i64,
    /// The gap, length, deliveries and status of each run of unfinished records, as varints.
    pub runs: Vec<u8>,
}

impl DeliveryState {
    /// The unfinished offsets of a partition that ends at `log_end`.
    #[must_use]
    pub fn lag(&self, log_end: i64) -> i64 {
        log_end
            .saturating_sub(self.end)
            .max(0)
            .saturating_add(self.unfinished)
    }

    /// Whether workers or an operator of this cluster have moved the group since a mirror last did.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.sequence > 0
    }

    /// In a state without a start: the group gets the records from this time on, whatever its settings say.
    #[must_use]
    pub fn owed_since_ms(&self) -> Option<Timestamp> {
        (self.end < 0 && self.unfinished > 0).then_some(self.unfinished)
    }

    /// Whether records wait for their dead letters.
    #[must_use]
    pub fn has_dead(&self) -> bool {
        let mut reader = Reader::new(&self.runs);
        let numbers = std::iter::from_fn(|| reader.varlong("run").ok());
        numbers.skip(3).step_by(4).any(|status| status != 0)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(size_of::<Self>() + self.runs.len());
        let out = &mut bytes;
        0i16.put(out);
        self.state_epoch.put(out);
        self.lease.put(out);
        self.leader_epoch.put(out);
        self.sequence.put(out);
        self.saved_ms.put(out);
        self.start.put(out);
        self.end.put(out);
        self.unfinished.put(out);
        self.in_flight.put(out);
        self.redeliveries.put(out);
        self.archived.put(out);
        out.extend_from_slice(&self.runs);
        bytes
    }

    /// # Errors
    /// The bytes are no state.
    pub fn decode(bytes: &[u8]) -> Result<DeliveryState, DecodeError> {
        let reader = &mut stored::of_version(bytes, 0)?;
        let it = DeliveryState {
            state_epoch: reader.fixed("state epoch")?,
            lease: reader.fixed("lease")?,
            leader_epoch: reader.fixed("leader epoch")?,
            sequence: reader.fixed("sequence")?,
            saved_ms: reader.fixed("saved ms")?,
            start: reader.fixed("start")?,
            end: reader.fixed("end")?,
            unfinished: reader.fixed("unfinished")?,
            in_flight: reader.fixed("in flight")?,
            redeliveries: reader.fixed("redeliveries")?,
            archived: reader.fixed("archived")?,
            removed: 0,
            runs: reader.rest().to_vec(),
        };
        let numbers = [
            it.sequence,
            it.start,
            it.end,
            it.unfinished,
            it.in_flight,
            it.redeliveries,
            it.archived,
        ];
        match numbers
            .into_iter()
            .find(|it| !(-1..=OFFSET_MAX).contains(it))
        {
            Some(number) => Err(stored::unknown("offset or count", number)),
            None => Ok(it),
        }
    }
}
