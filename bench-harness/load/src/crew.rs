//! The load threads of one host, and the messages between them and whoever leads the run.
//!
//! ```text
//! leader:   Prepare        Start   (Stop)            Produced           Finish
//! threads:          Ready        Piece ... Produced           Consumed         Read, Ended
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;

use serde::{Deserialize, Serialize};

use crate::ledger::{StreamId, Testimony};
use crate::recorder::{Tally, Totals};
use crate::sequences::Sequences;
use crate::stamp::MARK_BITS;
use crate::timetable::Cues;
use crate::worker::Worker;
use crate::workload::Workload;

/// What every host needs to know of one run, beside the workload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// It is in the names of temporary topics, and stays the same through a ladder.
    pub id: u64,
    /// That of the stamps. Each run has its own.
    pub mark: u32,
    /// Multiplies the workload's rates.
    pub scale: f64,
    /// By topic and partition: the offset at which the records of the run begin.
    pub starts: Vec<Vec<i64>>,
}

impl Order {
    /// The name of a reading's group.
    pub fn group_of(&self, reading: usize) -> String {
        format!("highwater-bench-{}-{:x}-{reading}", self.id, self.mark)
    }

    /// An order may come from another host.
    fn fits(&self, topics: usize) -> bool {
        self.starts.len() == topics
            && self.starts.iter().all(|it| !it.is_empty())
            && (1..1 << MARK_BITS).contains(&self.mark)
            && self.scale.is_finite()
            && self.scale > 0.0
    }
}

/// From the leader to the threads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Signal {
    Prepare(Order),
    /// On the clock of the host that gets it.
    Start {
        at_ns: u64,
    },
    /// The run ends early, so long after its start.
    Stop {
        after_ns: u64,
    },
    Produced,
    Finish,
}

/// From a thread to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum ThreadReport {
    Ready,
    /// By series: what ended in the piece that began so long after the start, and the overdue records.
    Piece {
        after_ns: u64,
        series: Vec<(Tally, u64)>,
    },
    /// For each producer: its topic, and what was acknowledged.
    Produced(Vec<(usize, Vec<(StreamId, Sequences)>)>),
    /// Its consumers have caught up, or have had their time for that.
    Consumed,
    /// What a consumer of this reading has read.
    Read(usize, Testimony),
    /// A consumer of this reading has not caught up.
    Behind(usize),
    Ended {
        series: Vec<Totals>,
        /// By phase.
        cpu_ns: Vec<u64>,
        /// How long the thread was ready to run and had no core.
        waited_ns: u64,
    },
    Failed(String),
}

/// Where a thread is among all. Clients go to the hosts in turn, and there to the threads in turn.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub host: usize,
    pub hosts: usize,
    pub thread: usize,
    pub threads: usize,
}

impl Place {
    /// Whether the client with this number runs here.
    pub fn has(self, client: usize) -> bool {
        client % self.hosts == self.host && client / self.hosts % self.threads == self.thread
    }

    /// The same for a client that has to be on the host of `first`.
    pub fn has_beside(self, first: usize, client: usize) -> bool {
        self.has(first + (client - first) * self.hosts)
    }
}

/// How load threads use the CPUs.
#[derive(Clone, Copy, Debug)]
pub struct Cpus {
    /// Thread `i` is pinned to the CPU `first_core + i`.
    pub first_core: Option<usize>,
    pub polls_busily: bool,
}

impl Cpus {
    pub fn pin(self, thread: usize) -> Result<(), String> {
        let Some(id) = self.first_core.map(|first| first.saturating_add(thread)) else {
            return Ok(());
        };
        if id >= rustix::thread::CpuSet::MAX_CPU
            || !core_affinity::set_for_current(core_affinity::CoreId { id })
        {
            return Err(format!("thread {thread} cannot be pinned to CPU {id}"));
        }
        Ok(())
    }

    /// It needs the thread's runtime.
    pub fn poll_busily(self, thread: usize) -> Result<(), String> {
        let Some(first) = self.first_core.filter(|_| self.polls_busily) else {
            return Ok(());
        };
        highwater_client::driver::on_monoio::poll_busily(first + thread)
            .map_err(|error| format!("--busy-poll: {error}"))
    }
}

/// Starts new threads for each run, and passes signals on to them.
pub struct Crew {
    workload: Workload,
    /// That of its first thread.
    place: Place,
    cpus: Cpus,
    reports: SyncSender<ThreadReport>,
    cues: Arc<Cues>,
    threads: Vec<JoinHandle<()>>,
}

impl Crew {
    pub fn new(
        workload: &Workload,
        place: Place,
        cpus: Cpus,
        reports: SyncSender<ThreadReport>,
    ) -> Crew {
        Crew {
            workload: workload.clone(),
            place,
            cpus,
            reports,
            cues: Arc::default(),
            threads: Vec::new(),
        }
    }

    /// The cues of the current run.
    pub fn cues(&self) -> Arc<Cues> {
        Arc::clone(&self.cues)
    }

    /// Whether a thread of the current run has not ended.
    pub fn is_running(&self) -> bool {
        self.threads.iter().any(|it| !it.is_finished())
    }

    pub fn obey(&mut self, signal: &Signal) -> Result<(), String> {
        match signal {
            Signal::Prepare(order) => self.spawn(order)?,
            Signal::Start { at_ns } => self.cues.start_ns.store(*at_ns, Relaxed),
            Signal::Stop { after_ns } => self.cues.stop_after_ns.store(*after_ns, Relaxed),
            Signal::Produced => self.cues.is_produced.store(true, Relaxed),
            Signal::Finish => self.cues.is_finished.store(true, Relaxed),
        }
        Ok(())
    }

    fn spawn(&mut self, order: &Order) -> Result<(), String> {
        let names = self.workload.topic_names(order.id).into_iter();
        let topic_names: Arc<[String]> = names.map(|(name, _)| name).collect();
        if !order.fits(topic_names.len()) {
            return Err("the leader's order does not fit the workload".to_owned());
        }

        self.cues = Arc::default();
        self.threads.clear();
        let (workload, order) = (
            Arc::new(self.workload.scaled(order.scale)),
            Arc::new(order.clone()),
        );
        for thread in 0..self.place.threads {
            let worker = Worker {
                workload: Arc::clone(&workload),
                order: Arc::clone(&order),
                topic_names: Arc::clone(&topic_names),
                place: Place {
                    thread,
                    ..self.place
                },
                cpus: self.cpus,
                cues: self.cues(),
                reports: self.reports.clone(),
            };
            let spawned = std::thread::Builder::new()
                .name(format!("load-{thread}"))
                .spawn(move || worker.run())
                .map_err(|error| format!("thread {thread} cannot be started: {error}"));
            self.threads.push(spawned?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_client_has_one_place_among_unequal_hosts() {
        let mut places = Vec::new();
        for (host, threads) in [3, 1, 2].into_iter().enumerate() {
            places.extend((0..threads).map(|thread| Place {
                host,
                hosts: 3,
                thread,
                threads,
            }));
        }

        for client in 5..50 {
            assert_eq!(places.iter().filter(|it| it.has(client)).count(), 1);
            let beside: Vec<_> = places
                .iter()
                .filter(|it| it.has_beside(5, client))
                .collect();
            assert!(matches!(beside[..], [Place { host: 2, .. }]), "{beside:?}");
        }
    }
}
