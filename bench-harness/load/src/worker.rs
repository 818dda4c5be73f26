//! One thread of load: connects its share, waits for the common start, runs, drains and reports.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use futures_util::future::{join, join_all, join3, try_join_all};
use highwater_client::driver::on_monoio::{self, Client};
use highwater_client::{ClientError, Config};

use crate::clock::{Alarm, now_ns, thread_cpu_ns, thread_waited_ns};
use crate::consumers::{self, Consumer};
use crate::crew::{Cpus, Order, Place, ThreadReport};
use crate::producers::{self, Sender};
use crate::recorder::Recorder;
use crate::schedule::Schedule;
use crate::timetable::{Cues, Timetable};
use crate::workload::Workload;

/// Entries of a thread's ring.
const RING_ENTRIES: u32 = 4096;
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// One thread's part of a run.
pub struct Worker {
    pub workload: Arc<Workload>,
    pub order: Arc<Order>,
    pub topic_names: Arc<[String]>,
    pub place: Place,
    pub cpus: Cpus,
    pub cues: Arc<Cues>,
    pub reports: SyncSender<ThreadReport>,
}

/// One for each series.
type Recorders = [Rc<RefCell<Recorder>>];

impl Worker {
    /// Runs to the end on this thread. Its last report is `Ended` or `Failed`.
    pub fn run(self) {
        let ended = self.cpus.pin(self.place.thread).and_then(|()| {
            crate::clock::sharpen_timers();
            let mut runtime = on_monoio::new_runtime(RING_ENTRIES).map_err(no_runtime)?;
            runtime.block_on(self.load())
        });
        self.report(ended.unwrap_or_else(ThreadReport::Failed));
    }

    pub fn report(&self, report: ThreadReport) {
        // The receiver is gone when the run was given up.
        let _ = self.reports.send(report);
    }

    /// The name of a topic, and how many partitions it had at the start.
    pub fn topic(&self, topic: usize) -> (&str, usize) {
        (&self.topic_names[topic], self.order.starts[topic].len())
    }

    async fn load(&self) -> Result<ThreadReport, String> {
        self.cpus.poll_busily(self.place.thread)?;
        let mut senders = producers::connect(self).await?;
        let subjects = consumers::subjects(self);
        let mut consumers = Vec::new();
        let started = async {
            for subject in &subjects {
                consumers.push(Consumer::connect(self, subject).await?);
            }
            self.common_start(&mut consumers).await
        };
        let timetable = match started.await {
            Ok(timetable) => timetable,
            Err(why) => {
                join_all(consumers.into_iter().map(Consumer::close)).await;
                return Err(why);
            }
        };

        let recorder = |_| Rc::new(RefCell::new(Recorder::new(&timetable.bounds_ns)));
        let recorders: Vec<_> = self.workload.series_names().iter().map(recorder).collect();
        let behind = Cell::new(consumers.len());
        let reading = consumers.into_iter().map(|consumer| {
            let recorder = &recorders[consumer.reading.series];
            consumer.run(&timetable, recorder, &behind)
        });

        let sending = async {
            let used = self.send(&mut senders, &timetable, &recorders).await;
            self.await_consumers(&timetable, &behind).await;
            used
        };
        let (used, _) = join(sending, join_all(reading)).await;
        let (cpu_ns, waited_ns) = used?;

        let totals = |it: &Rc<RefCell<Recorder>>| std::mem::take(&mut it.borrow_mut().totals);
        Ok(ThreadReport::Ended {
            series: recorders.iter().map(totals).collect(),
            cpu_ns,
            waited_ns,
        })
    }

    async fn common_start(&self, consumers: &mut [Consumer<'_>]) -> Result<Timetable, String> {
        let mut is_ready = false;
        loop {
            if !is_ready && consumers.iter().all(Consumer::is_ready) {
                is_ready = true;
                self.report(ThreadReport::Ready);
            }
            if let Some(start_ns) = self.cues.start_ns() {
                return Ok(Timetable::new(
                    &self.workload,
                    start_ns,
                    Arc::clone(&self.cues),
                ));
            }
            if self.cues.is_finished() {
                return Err("the run was given up before its start".to_owned());
            }

            let standing_by = try_join_all(consumers.iter_mut().map(Consumer::stand_by));
            join(standing_by, monoio::time::sleep(LOOK_EVERY)).await.0?;
        }
    }

    /// Runs the producers and the clocks to the end. Returns what [`cpu_of`] does.
    async fn send(
        &self,
        senders: &mut [Sender<'_>],
        timetable: &Timetable,
        recorders: &Recorders,
    ) -> Result<(Vec<u64>, u64), String> {
        let schedule = |it: &Sender<'_>| (it.series, RefCell::new(it.schedule(timetable)));
        let schedules: Vec<_> = senders.iter().map(schedule).collect();
        let sending = senders.iter_mut().zip(&schedules);
        let sending = sending.map(|(sender, (series, schedule))| {
            sender.run(timetable, schedule, &recorders[*series])
        });

        let pieces = self.report_pieces(timetable, recorders, &schedules);
        let (sent, pieces, used) = join3(try_join_all(sending), pieces, cpu_of(timetable)).await;

        let acknowledged = senders.iter().flat_map(Sender::acknowledged);
        self.report(ThreadReport::Produced(acknowledged.collect()));
        sent?;
        pieces.and(used).map_err(no_timer)
    }

    /// Reports when its consumers have caught up with all producers, or have had their time for that.
    async fn await_consumers(&self, timetable: &Timetable, behind: &Cell<usize>) {
        while !self.cues.is_produced() && !self.cues.is_finished() {
            monoio::time::sleep(LOOK_EVERY).await;
        }

        let deadline_ns = now_ns() + timetable.drain_ns;
        while behind.get() > 0 && now_ns() < deadline_ns && !self.cues.is_finished() {
            monoio::time::sleep(LOOK_EVERY).await;
        }
        self.report(ThreadReport::Consumed);
    }

    /// Reports each piece of time as it ends.
    async fn report_pieces(
        &self,
        timetable: &Timetable,
        recorders: &Recorders,
        schedules: &[(usize, RefCell<Schedule>)],
    ) -> io::Result<()> {
        let mut alarm = Alarm::new()?;
        let mut start_ns = timetable.start_ns;
        while start_ns < timetable.end_ns() {
            let end_ns = timetable.piece_at(start_ns).end;
            timetable.sleep_until(&mut alarm, end_ns).await?;

            let take = |it: &Rc<RefCell<Recorder>>| (it.borrow_mut().take_piece(), 0);
            let mut series: Vec<_> = recorders.iter().map(take).collect();
            for (index, schedule) in schedules {
                series[*index].1 += schedule
                    .borrow()
                    .overdue(end_ns)
                    .map(|it| it.1)
                    .sum::<u64>();
            }
            // A reader that is behind misses a piece of the picture, not of the result.
            let _ = self.reports.try_send(ThreadReport::Piece {
                after_ns: start_ns - timetable.start_ns,
                series,
            });
            start_ns = end_ns;
        }

        for recorder in recorders {
            recorder.borrow_mut().end_at(timetable.end_ns());
        }
        Ok(())
    }
}

/// This thread's CPU time in each phase, and how long it has waited for a core in all of them.
async fn cpu_of(timetable: &Timetable) -> io::Result<(Vec<u64>, u64)> {
    let mut alarm = Alarm::new()?;
    let mut readings = Vec::new();
    for bound_ns in timetable.bounds_ns.iter() {
        timetable.sleep_until(&mut alarm, *bound_ns).await?;
        readings.push((thread_cpu_ns(), thread_waited_ns()));
    }

    let cpu_ns = readings.windows(2).map(|pair| pair[1].0 - pair[0].0);
    let waited_ns = readings[readings.len() - 1].1.saturating_sub(readings[0].1);
    Ok((cpu_ns.collect(), waited_ns))
}

/// A client with connections of its own.
pub async fn connect(config: &Config) -> Result<Client, String> {
    let connected = Client::connect(&config.bootstrap_servers, config.client_settings()).await;
    connected.map_err(in_words)
}

/// Runs the work of a client on this thread, outside the measured time.
pub fn with_client<T>(
    config: &Config,
    work: impl AsyncFnOnce(&Client) -> Result<T, String>,
) -> Result<T, String> {
    on_monoio::block_on(async { work(&connect(config).await?).await }).map_err(no_runtime)?
}

pub fn no_runtime(error: io::Error) -> String {
    format!("cannot start a runtime: {error}; `highwater doctor` shows what is missing")
}

/// A timer of the ring that is refused, in words.
pub fn no_timer(error: io::Error) -> String {
    format!("a timer cannot be had: {error}")
}

pub fn in_words(error: ClientError) -> String {
    error.to_string()
}
