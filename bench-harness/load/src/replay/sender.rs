//! Sends each record when it is due, and measures how late that was.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::mpsc::SyncSender;

use highwater_bench_report::Run;
use highwater_bench_report::model::Replay;
use highwater_bench_report::warnings::Seen;
use highwater_cli_base::CommandError;
use highwater_cli_base::interrupt::Interrupt;
use highwater_cli_base::timeline::{ANY_PARTITION, Timed};
use highwater_client::driver::on_monoio::{Client, ProducerHandle};
use highwater_client::{ClientError, RecordToSend};

use super::periods::Bursts;
use super::source::{Chunk, Source};
use crate::clock::{Alarm, now_ns, ns_of, thread_cpu_ns, thread_waited_ns};
use crate::producers::{FULL_NS, TURN_RECORDS, YIELD_NS};
use crate::recorder::{Durations, PIECE_NS, Recorder, Tally};
use crate::replay::ReplayArguments;
use crate::timetable::SLEEP_NS_MAX;
use crate::waiting::{Sent, Waiting};
use crate::workload::{DRAIN_S, PRODUCE};

/// Between the start and the first record, for the producer's connections.
const LEAD_NS: u64 = 100_000_000;

/// The responses of about one second.
pub struct Piece {
    pub start_s: f64,
    pub length_s: f64,
    pub tally: Tally,
    /// Records of the current chunk that are due and not sent.
    pub overdue: u64,
}

pub struct Ended {
    pub run: Run,
    pub seen: Seen,
    pub outcome: Result<(), CommandError>,
}

pub struct Sender<'a> {
    arguments: &'a ReplayArguments,
    /// The target of each topic of the source.
    targets: &'a [String],
    producer: ProducerHandle,
    waiting: Rc<Waiting>,
    recorder: Rc<RefCell<Recorder>>,
    pieces: SyncSender<Piece>,
    start_ns: u64,
    piece_start_ns: u64,
    chunk: Chunk,
    is_starved: bool,
    source_stalls: u64,
    bursts: Bursts,
    lateness: Durations,
    gap_error: Durations,
    last_lateness_ns: Option<u64>,
}

impl<'a> Sender<'a> {
    pub fn new(
        client: &Client,
        arguments: &'a ReplayArguments,
        targets: &'a [String],
        pieces: SyncSender<Piece>,
    ) -> Sender<'a> {
        let mut settings = arguments.target.producer_settings();
        settings.record_bytes_max = Some(settings.buffer_bytes_max / 2);
        let recorder = Rc::new(RefCell::new(Recorder::new(&[0, u64::MAX])));
        let waiting = Rc::new(Waiting::default());
        waiting.recorder.replace(Some(Rc::clone(&recorder)));
        let settled = Rc::clone(&waiting);
        let producer = ProducerHandle::start_timed(client, settings, move |delivery, times| {
            settled.settle(delivery, times)
        });
        let start_ns = now_ns() + LEAD_NS;
        Sender {
            arguments,
            targets,
            producer,
            waiting,
            recorder,
            pieces,
            start_ns,
            piece_start_ns: start_ns,
            chunk: Chunk::default(),
            is_starved: false,
            source_stalls: 0,
            bursts: Bursts::default(),
            lateness: Durations::default(),
            gap_error: Durations::default(),
            last_lateness_ns: None,
        }
    }

    /// False if the producer's buffer is full.
    fn send(&self, topic: usize, timed: &Timed) -> bool {
        let it = &timed.record;
        let record = RecordToSend {
            key: it.key.as_deref(),
            value: it.value.as_deref(),
            headers: &Vec::from_iter(
                it.headers
                    .iter()
                    .map(|(name, value)| (name.as_str(), value.as_deref())),
            ),
            timestamp: self.arguments.keep_timestamps.then_some(it.timestamp),
            partition: Some(timed.partition).filter(|it| *it != ANY_PARTITION),
        };
        let due_ns = self.start_ns + timed.due_ns;
        let bytes = [record.key, record.value]
            .iter()
            .flatten()
            .map(|it| it.len() as u64)
            .sum();
        // A replayed record has no stamp.
        let sent = Sent {
            due_ns,
            bytes,
            sequence: 0,
        };
        match self.producer.try_send(&self.targets[topic], &record) {
            Ok(token) => self.waiting.add(token, sent),
            Err(ClientError::BufferFull { .. }) => return false,
            Err(error) => self.waiting.failed(due_ns, &error.to_string()),
        }
        true
    }

    /// Sends some of the records that are due. Returns when to continue; `None` after the last record.
    fn turn(&mut self, source: &Source) -> Option<u64> {
        for _ in 0..TURN_RECORDS {
            let now = now_ns();
            let Some((topic, timed)) = self.chunk.records.front() else {
                if self.chunk.outcome.is_some() {
                    return None;
                }
                let Ok(chunk) = source.chunks.try_recv() else {
                    self.is_starved = true;
                    return Some(now + FULL_NS);
                };
                self.chunk = chunk;
                continue;
            };
            let was_starved = std::mem::take(&mut self.is_starved);
            let due_ns = self.start_ns + timed.due_ns;
            let Some(late_ns) = now.checked_sub(due_ns) else {
                return Some(due_ns);
            };
            self.source_stalls += u64::from(was_starved);
            if !self.send(*topic, timed) {
                return Some(now + FULL_NS);
            }
            self.bursts.count(timed.due_ns);
            self.lateness.record(late_ns);
            if let Some(last_ns) = self.last_lateness_ns.replace(late_ns) {
                self.gap_error.record(late_ns.abs_diff(last_ns));
            }
            self.chunk.records.pop_front();
        }
        Some(0)
    }

    fn end_piece(&mut self, end_ns: u64) {
        let start_ns = std::mem::replace(&mut self.piece_start_ns, end_ns);
        // A terminal that blocks loses a second of the plots, and nothing of the totals.
        let _ = self.pieces.try_send(Piece {
            start_s: (start_ns - self.start_ns) as f64 / 1e9,
            length_s: (end_ns - start_ns) as f64 / 1e9,
            tally: self.recorder.borrow_mut().take_piece(),
            overdue: self
                .chunk
                .records
                .partition_point(|(_, it)| self.start_ns + it.due_ns < end_ns)
                as u64,
        });
    }

    async fn sleep(&mut self, alarm: &mut Alarm, until_ns: u64) -> std::io::Result<()> {
        let piece_end_ns = self.piece_start_ns + PIECE_NS;
        if now_ns() >= piece_end_ns {
            self.end_piece(piece_end_ns);
        }
        let now = now_ns();
        alarm
            .at(until_ns
                .min(piece_end_ns)
                .clamp(now + YIELD_NS, now + SLEEP_NS_MAX))
            .await
    }

    pub async fn run(mut self, source: Source, interrupt: &Interrupt) -> std::io::Result<Ended> {
        crate::clock::sharpen_timers();
        let mut alarm = Alarm::new()?;
        alarm.at(self.start_ns).await?;
        let cpu_ns = thread_cpu_ns();
        let waited_ns = thread_waited_ns();
        let outcome = loop {
            match self.turn(&source) {
                None => {
                    break self
                        .chunk
                        .outcome
                        .take()
                        .expect("the last chunk has an outcome");
                }
                Some(_) if interrupt.has_come() => {
                    break Err(CommandError::Interrupted(
                        "interrupted; the report covers what was sent".into(),
                    ));
                }
                Some(wake_ns) => self.sleep(&mut alarm, wake_ns).await?,
            }
        };
        let drained_ns = now_ns() + ns_of(self.arguments.shared.drain_seconds.unwrap_or(DRAIN_S));
        while self.waiting.outstanding.get() > 0 && now_ns() < drained_ns {
            self.sleep(&mut alarm, now_ns() + FULL_NS).await?;
        }
        self.waiting.abandon();
        self.end_piece(now_ns());
        let measured_s = (self.piece_start_ns - self.start_ns) as f64 / 1e9;
        let totals = std::mem::take(&mut self.recorder.borrow_mut().totals);
        let run = Run {
            label: "replay".into(),
            rate_target_per_s: Some(self.lateness.count() as f64 / self.bursts.seconds()),
            warm_up_s: 0.0,
            measured_s,
            series: vec![
                totals
                    .of_all_phases()
                    .series(PRODUCE, &totals.examples, measured_s),
            ],
            intervals: Vec::new(),
            phases: Vec::new(),
            clock_error_us: None,
            verdicts: Vec::new(),
            client_cpu_share: (thread_cpu_ns() - cpu_ns) as f64 / 1e9 / measured_s,
            replay: Some(Replay {
                lateness: self.lateness.summary(),
                gap_error: self.gap_error.summary(),
                out_of_order: self.chunk.out_of_order,
                untimed: self.chunk.untimed,
                source_stalls: self.source_stalls,
                period_s: self.bursts.period_s(),
                offered: self.bursts.offered,
            }),
        };
        let seen = Seen {
            waited_share: thread_waited_ns().saturating_sub(waited_ns) as f64 / 1e9 / measured_s,
            ..Seen::default()
        };
        Ok(Ended { run, seen, outcome })
    }
}
