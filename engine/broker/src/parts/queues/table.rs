//! The queues of one core. One exists from its first visit or a reminder of work, until it has no sessions
//! and nothing to do, or its leadership ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::account::{Account, Need, Party};
use highwater_base::{ErrorCode, Now};
use highwater_groups::{Holder, Reminder};
use highwater_store::LogId;

use crate::base::envelope::Address;
use crate::core::Core;
use crate::parts::queues::mail::{Alarms, QueueContext, QueueMail, ToQueue, ToSession};
use crate::parts::queues::near_removal::NearRemoval;
use crate::parts::queues::queue::{Queue, Readers, led_log};

/// Letters fail for a moment whenever their partition gets another leader.
const STALLED_MS: u64 = 3_000;
const STALLED_LISTED_MAX: usize = 16;

#[derive(Default)]
pub struct QueueTable {
    all: BTreeMap<u64, Box<Queue>>,
    by_name: BTreeMap<(Arc<str>, Address), u64>,
    by_log: BTreeSet<(LogId, u64)>,
    last_id: u64,
    /// Those that have to advance in this turn.
    pub touched: BTreeSet<u64>,
    /// Those whose dead letters cannot be written, and since when.
    stalled: BTreeMap<u64, Now>,
    pub near_removal: NearRemoval,
    pub alarms: Alarms,
    pub readers: Readers,
}

impl QueueTable {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_log.is_empty()
    }

    pub fn touch(&mut self, log: LogId) {
        self.touched.extend(
            self.by_log
                .range((log, 0)..=(log, u64::MAX))
                .map(|(_, id)| id),
        );
    }

    pub fn read_done(&mut self, id: u64) {
        if let Some(queue) = self.all.get_mut(&id) {
            queue.stalled_until_ns = 0;
            self.touched.insert(id);
        }
    }

    /// Whether a queue exists. One whose leadership is over ends here.
    fn check(&mut self, cx: &mut QueueContext<'_>, id: u64) -> bool {
        let Some(queue) = self.all.get_mut(&id) else {
            return false;
        };
        let is_led = queue.is_led(cx.core);
        if is_led {
            queue.follow(cx);
        } else {
            self.end(cx, id);
        }
        is_led
    }

    /// Changes a queue, unless it has ended.
    pub fn with(
        &mut self,
        cx: &mut QueueContext<'_>,
        id: u64,
        change: impl FnOnce(&mut Queue, &mut QueueContext<'_>, &mut Readers),
    ) {
        if self.check(cx, id)
            && let Some(queue) = self.all.get_mut(&id)
        {
            change(queue, cx, &mut self.readers);
            self.touched.insert(id);
        }
    }

    pub fn advance(&mut self, cx: &mut QueueContext<'_>, id: u64) {
        if self.check(cx, id)
            && let Some(queue) = self.all.get_mut(&id)
        {
            let Some(at_ns) = queue.advance(cx, &mut self.readers) else {
                return self.end(cx, id);
            };
            self.alarms.set(id, &mut queue.armed_ns, at_ns);
            match queue.letters_failing_since() {
                Some(since) => self.stalled.insert(id, since),
                None => self.stalled.remove(&id),
            };
            let bytes = queue.bytes();
            cx.count(&mut queue.charge, bytes);
        }
    }

    /// The groups and topics of the first queues whose dead letters have waited for a while.
    pub fn stalled_letters(&self, core: &Core, now: Now) -> Vec<(String, String)> {
        let first = self.stalled.iter().take(STALLED_LISTED_MAX);
        let lasting = first.filter(|(_, since)| now.reached(since.plus_ms(STALLED_MS)));
        let named = lasting.filter_map(|(id, _)| {
            let queue = self.all.get(id)?;
            let topic = core.image.topic(queue.partition.0)?;
            Some((queue.group.to_string(), topic.name.to_string()))
        });
        named.collect()
    }

    fn end(&mut self, cx: &mut QueueContext<'_>, id: u64) {
        let mut queue = self.all.remove(&id).expect("a queue ends once");
        queue.dismiss(cx);
        queue.report_removed(cx);
        cx.count(&mut queue.charge, 0);
        self.alarms.set(id, &mut queue.armed_ns, u64::MAX);
        self.stalled.remove(&id);
        self.by_log.remove(&(queue.log, id));
        self.by_name.remove(&(queue.group, queue.partition));
    }

    fn find(
        &mut self,
        cx: &mut QueueContext<'_>,
        name: (Arc<str>, Address),
        loads_for: Option<&Account>,
    ) -> Result<u64, ErrorCode> {
        if let Some(&id) = self.by_name.get(&name)
            && self.check(cx, id)
        {
            return Ok(id);
        }
        let (group, partition) = name.clone();
        let log = led_log(cx.core, partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let account = loads_for.ok_or(ErrorCode::InvalidRecordState)?;
        if !cx.has_memory(account, Need::Growth) {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.last_id += 1;
        let id = self.last_id;
        let mut queue = Box::new(Queue::load(cx, account, id, group, partition, log));
        let bytes = queue.bytes();
        cx.count(&mut queue.charge, bytes);
        self.all.insert(id, queue);
        self.by_name.insert(name, id);
        self.by_log.insert((log, id));
        Ok(id)
    }

    pub fn receive(
        &mut self,
        cx: &mut QueueContext<'_>,
        holder: Holder,
        group: Arc<str>,
        partition: Address,
        message: ToQueue,
    ) {
        let loads_for = match &message {
            ToQueue::Acquire { account, .. } => Some(account),
            ToQueue::Acknowledge(_) | ToQueue::Pass => None,
        };
        let found = self.find(cx, (group, partition), loads_for);
        let reply = match (found, message) {
            (Ok(id), message) => {
                return self.with(cx, id, |it, cx, readers| {
                    it.receive(cx, readers, holder, message)
                });
            }
            (Err(_), ToQueue::Pass) => return,
            (Err(code), ToQueue::Acknowledge(_)) => ToSession::Acknowledged {
                result: Err(code),
                locked_until_ns: None,
            },
            (Err(code), ToQueue::Acquire { .. }) => ToSession::Acquired(Err(code)),
        };
        cx.send(
            holder.core,
            QueueMail::Session(holder.session, partition, reply),
        );
    }

    /// Removes a session from the group's first queue from a partition on. Each further queue is a step of
    /// its own, which precedes all other mail.
    pub fn leave(
        &mut self,
        cx: &mut QueueContext<'_>,
        holder: Holder,
        group: Arc<str>,
        from: Address,
    ) {
        let later = self.by_name.range((Arc::clone(&group), from)..);
        let mut of_group = later.take_while(|((it, _), _)| *it == group);
        let Some((_, &id)) = of_group.next() else {
            return;
        };

        if let Some((&(_, next), _)) = of_group.next() {
            cx.post
                .inbox
                .push_front(QueueMail::Leave(holder, group, next));
        }
        self.with(cx, id, |it, cx, _| it.leave(cx.now, holder));
    }

    /// Loads a queue that has work which needs no worker: dead letters to write, or removed jobs to count.
    pub fn reminded(&mut self, cx: &mut QueueContext<'_>, reminder: Reminder) {
        let Some(log) = led_log(cx.core, reminder.partition) else {
            return;
        };
        self.near_removal.check(cx.core, cx.now, log, &reminder);

        if reminder.has_dead || cx.core.log_start(log).0 > reminder.start {
            let account = cx.core.connections.accounts.of(Party::Peers);
            // Without memory, the next reminder tries again.
            let _ = self.find(cx, (reminder.group, reminder.partition), Some(&account));
        }
    }

    /// Does this turn's share of the scan.
    pub fn scan(&mut self, cx: &mut QueueContext<'_>) {
        let Some(mut scan) = self.readers.scan.take() else {
            return;
        };
        match scan.step() {
            Ok(false) => self.readers.scan = Some(scan),
            ended => self.with(cx, scan.queue, |it, cx, _| {
                it.scanned(cx, scan.goal, ended.err())
            }),
        }
    }
}
