//! The leader's view of all load threads: its own, and those of the hosts that have joined it.

use std::io::{BufReader, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use highwater_bench_report::Setting;
use highwater_cli_base::interrupt::{Interrupt, LOOK_EVERY};

use super::{
    LINE_BYTES_MAX, REPORTS_MAX, SILENCE, ToFollower, ToLeader, common_settings, receive, send,
    split,
};
use crate::clock::now_ns;
use crate::crew::{Cpus, Crew, Place, Signal, ThreadReport};
use crate::reporting::print_line;
use crate::timetable::Cues;
use crate::workload::Workload;

/// Whoever connects has this long, and this many bytes, to show that it is a host of this run.
const HELLO_WAIT: Duration = Duration::from_secs(2);
const HELLO_BYTES_MAX: u64 = 4 << 20;
/// The quickest of so many round trips compares two clocks.
const PINGS: usize = 16;

/// Another host's clock minus ours. It is wrong by at most `error_ns`, half a round trip.
#[derive(Clone, Copy, Debug)]
pub struct ClockOffset {
    pub offset_ns: i64,
    pub error_ns: u64,
}

struct Follower {
    address: String,
    output: TcpStream,
    /// Its clock, and ours when that arrived.
    pongs: Receiver<(u64, u64)>,
}

pub struct Team {
    crew: Crew,
    followers: Vec<Follower>,
    reporter: SyncSender<ThreadReport>,
    pub reports: Receiver<ThreadReport>,
    is_interrupted: Arc<AtomicBool>,
    /// Of all hosts together.
    pub threads: usize,
}

/// Names the first setting in which a host differs.
fn compare(ours: &[Setting], theirs: &[Setting]) -> Result<(), String> {
    let value = |all: &[Setting], name: &str| {
        let found = all.iter().find(|it| it.name == name);
        found.map_or_else(|| "absent".to_owned(), |it| format!("{:?}", it.value))
    };
    for Setting { name, .. } in ours.iter().chain(theirs) {
        let (here, there) = (value(ours, name), value(theirs, name));
        if here != there {
            return Err(format!(
                "{name:?} is {here} on the leader and {there} on this host; use the same files and flags"
            ));
        }
    }
    Ok(())
}

impl Follower {
    fn lost(&self, why: impl std::fmt::Display) -> String {
        format!("the host {}: {why}", self.address)
    }

    fn tell(&self, message: &ToFollower) -> Result<(), String> {
        send(&self.output, message).map_err(|why| self.lost(why))
    }

    fn clock_offset(&self) -> Result<ClockOffset, String> {
        let ping = |_| {
            let sent_ns = now_ns();
            self.tell(&ToFollower::Ping)?;
            let pong = self.pongs.recv_timeout(SILENCE);
            let (theirs_ns, back_ns) = pong.map_err(|_| self.lost("it does not respond"))?;

            let error_ns = back_ns.saturating_sub(sent_ns) / 2;
            Ok(ClockOffset {
                offset_ns: theirs_ns.wrapping_sub(sent_ns + error_ns) as i64,
                error_ns,
            })
        };
        let offsets: Result<Vec<_>, String> = (0..PINGS).map(ping).collect();
        Ok(offsets?
            .into_iter()
            .min_by_key(|it| it.error_ns)
            .expect("there are pings"))
    }
}

/// Passes on what a follower sends, until its connection ends.
fn relay(
    mut input: BufReader<TcpStream>,
    address: &str,
    reports: &SyncSender<ThreadReport>,
    pongs: &SyncSender<(u64, u64)>,
    interrupted: &AtomicBool,
) {
    let why = loop {
        match receive(&mut input, LINE_BYTES_MAX) {
            Ok(ToLeader::Alive { is_interrupted }) => {
                interrupted.fetch_or(is_interrupted, Relaxed);
            }
            Ok(ToLeader::Pong(theirs_ns)) => drop(pongs.try_send((theirs_ns, now_ns()))),
            Ok(ToLeader::Thread(ThreadReport::Failed(why))) | Err(why) => break why,
            Ok(ToLeader::Thread(report)) => drop(reports.send(report)),
            Ok(ToLeader::Hello(_)) => break "its messages are out of order".to_owned(),
        }
    };
    // The receiver is gone after the last run.
    let _ = reports.send(ThreadReport::Failed(format!("the host {address}: {why}")));
}

impl Team {
    /// Only this host's threads. There will be `hosts` in all.
    pub fn new(workload: &Workload, hosts: usize, threads: usize, cpus: Cpus) -> Team {
        let (reporter, reports) = sync_channel(REPORTS_MAX);
        let place = Place {
            host: 0,
            hosts,
            thread: 0,
            threads,
        };
        Team {
            crew: Crew::new(workload, place, cpus, reporter.clone()),
            followers: Vec::new(),
            reporter,
            reports,
            is_interrupted: Arc::default(),
            threads,
        }
    }

    pub fn hosts(&self) -> usize {
        1 + self.followers.len()
    }

    /// Whether Ctrl-C has come on another host.
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Relaxed)
    }

    /// The cues of this host's current run.
    pub fn cues(&self) -> Arc<Cues> {
        self.crew.cues()
    }

    /// Whether a thread of this host has not ended.
    pub fn has_own_threads(&self) -> bool {
        self.crew.is_running()
    }

    /// Waits until it has so many hosts, or until Ctrl-C.
    pub fn recruit(
        &mut self,
        workload: &Workload,
        (address, hosts): (&str, usize),
        interrupt: &Interrupt,
    ) -> Result<(), String> {
        let settings = common_settings(workload)?;
        let failed = |error| format!("cannot listen on {address}: {error}");
        let listener = TcpListener::bind(address).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        print_line(&format!(
            "Waiting on {bound} until there are {hosts} hosts."
        ));

        while self.hosts() < hosts && !interrupt.has_come() && !self.is_interrupted() {
            match listener.accept() {
                Ok((stream, from)) => {
                    if let Err(why) = self.admit(stream, &from.to_string(), &settings, hosts) {
                        print_line(&format!("highwater: {from} was rejected: {why}"));
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(LOOK_EVERY)
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    fn admit(
        &mut self,
        stream: TcpStream,
        address: &str,
        settings: &[Setting],
        hosts: usize,
    ) -> Result<(), String> {
        let (mut input, output) = split(stream).map_err(|it| it.to_string())?;
        let limit = |wait| output.set_read_timeout(wait).map_err(|it| it.to_string());
        limit(Some(HELLO_WAIT))?;
        let ToLeader::Hello(hello) = receive(&mut input, HELLO_BYTES_MAX)? else {
            return Err("it has not introduced itself".to_owned());
        };
        limit(Some(SILENCE))?;
        if let Err(why) = compare(settings, &hello.settings) {
            send(&output, &ToFollower::Farewell(Some(why.clone())))?;
            return Err(why);
        }

        let host = self.hosts();
        send(&output, &ToFollower::Welcome { host, hosts })?;
        let ((ponger, pongs), interrupted) = (sync_channel(1), Arc::clone(&self.is_interrupted));
        let (name, reporter) = (address.to_owned(), self.reporter.clone());
        std::thread::spawn(move || relay(input, &name, &reporter, &ponger, &interrupted));

        self.threads += usize::from(hello.threads);
        self.followers.push(Follower {
            address: address.to_owned(),
            output,
            pongs,
        });
        Ok(())
    }

    /// Tells every host, also after one has failed.
    pub fn signal(&mut self, signal: &Signal) -> Result<(), String> {
        let own = self.crew.obey(signal);
        let message = ToFollower::Signal(signal.clone());
        self.followers
            .iter()
            .map(|it| it.tell(&message))
            .fold(own, Result::and)
    }

    /// One for each other host.
    pub fn clock_offsets(&self) -> Result<Vec<ClockOffset>, String> {
        self.followers.iter().map(Follower::clock_offset).collect()
    }

    /// Lets all hosts start at this moment of our clock.
    pub fn start(&mut self, at_ns: u64, offsets: &[ClockOffset]) -> Result<(), String> {
        for (follower, clock) in self.followers.iter().zip(offsets) {
            let at_ns = at_ns.saturating_add_signed(clock.offset_ns);
            follower.tell(&ToFollower::Signal(Signal::Start { at_ns }))?;
        }
        self.crew.obey(&Signal::Start { at_ns })
    }

    /// Lets the other hosts end with this result.
    pub fn dismiss(self, failure: Option<String>) {
        for follower in &self.followers {
            // A host that is gone needs no result.
            let _ = follower.tell(&ToFollower::Farewell(failure.clone()));
        }
    }
}
