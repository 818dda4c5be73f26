//! Collects the high-water marks of partitions on any node, for the lag of a share group.

use highwater_groups::QueueCall;

use crate::base::envelope::Address;
use crate::base::slab::{Key, Slab};
use crate::parts::queues::mail::{Awaited, CALLS_MAX, LogEnds, Measured, QueueContext};

struct Measurement {
    missing: usize,
    ends: LogEnds,
    finish: Measured,
}

#[derive(Default)]
pub struct Measurements(Slab<Measurement>);

impl Measurements {
    pub fn begin(
        &mut self,
        cx: &mut QueueContext<'_>,
        mut partitions: Vec<Address>,
        finish: Measured,
    ) {
        partitions.truncate(CALLS_MAX.saturating_sub(cx.post.awaited.len()));
        if partitions.is_empty() {
            return finish(cx.core, cx.out, LogEnds::new());
        }
        let key = self.0.insert(Measurement {
            missing: partitions.len(),
            ends: LogEnds::new(),
            finish,
        });
        for partition in partitions {
            cx.ask_leader(
                partition,
                QueueCall::End,
                Awaited::End(key.to_ticket(), partition),
            );
        }
    }

    pub fn replied(
        &mut self,
        cx: &mut QueueContext<'_>,
        id: u64,
        partition: Address,
        reply: &[u8],
    ) {
        let key = Key::from_ticket(id);
        let it = self
            .0
            .get_mut(key)
            .expect("a measurement waits for its calls");
        it.ends.extend(
            reply
                .try_into()
                .map(|bytes| (partition, i64::from_be_bytes(bytes))),
        );
        it.missing -= 1;
        if it.missing == 0
            && let Some(it) = self.0.remove(key)
        {
            (it.finish)(cx.core, cx.out, it.ends);
        }
    }
}
