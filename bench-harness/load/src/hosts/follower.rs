//! A host that makes its share of the load for a leader.

use std::net::TcpStream;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use highwater_cli_base::interrupt::Interrupt;

use super::{
    Introduction, LINE_BYTES_MAX, REPORTS_MAX, ToFollower, ToLeader, common_settings, receive,
    send, split,
};
use crate::clock::now_ns;
use crate::crew::{Cpus, Crew, Place};
use crate::reporting::print_line;
use crate::workload::Workload;

/// The hosts may be started in any order within this time.
const LEADER_WAIT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(200);
const ALIVE_EVERY: Duration = Duration::from_secs(1);

fn connect(leader: &str) -> std::io::Result<TcpStream> {
    let began = Instant::now();
    loop {
        match TcpStream::connect(leader) {
            Err(error)
                if error.kind() == std::io::ErrorKind::ConnectionRefused
                    && began.elapsed() < LEADER_WAIT =>
            {
                std::thread::sleep(RETRY_AFTER);
            }
            connected => return connected,
        }
    }
}

/// Works for the leader until that ends. It fails if the leader's run does.
pub fn follow(workload: &Workload, leader: &str, threads: u16, cpus: Cpus) -> Result<(), String> {
    let settings = common_settings(workload)?;
    let lost = |why: String| format!("the leader at {leader}: {why}");
    let (mut input, output) = connect(leader)
        .and_then(split)
        .map_err(|it| lost(it.to_string()))?;
    let output = Arc::new(Mutex::new(output));
    let tell = move |message: &ToLeader| send(&output.lock().expect("no holder panics"), message);
    tell(&ToLeader::Hello(Introduction { settings, threads })).map_err(lost)?;

    let (reporter, reports) = sync_channel(REPORTS_MAX);
    let forward = tell.clone();
    // If the connection fails, the loop below notices that too.
    std::thread::spawn(move || {
        reports
            .iter()
            .try_for_each(|it| forward(&ToLeader::Thread(it)))
    });

    // After Ctrl-C the leader ends the run on all hosts, and writes its report.
    let interrupt = Interrupt::catch().and_then(Interrupt::or_hang_up);
    let (interrupt, beat) = (interrupt.map_err(|it| it.to_string())?, tell.clone());
    std::thread::spawn(move || {
        let alive = || ToLeader::Alive {
            is_interrupted: interrupt.has_come(),
        };
        while beat(&alive()).is_ok() {
            std::thread::sleep(ALIVE_EVERY);
        }
    });

    let mut crew = None;
    loop {
        match (
            receive(&mut input, LINE_BYTES_MAX).map_err(lost)?,
            &mut crew,
        ) {
            (ToFollower::Welcome { host, hosts }, None) if host < hosts => {
                print_line(&format!("This is host {} of {hosts}.", host + 1));
                let place = Place {
                    host,
                    hosts,
                    thread: 0,
                    threads: threads.into(),
                };
                crew = Some(Crew::new(workload, place, cpus, reporter.clone()));
            }
            (ToFollower::Ping, _) => tell(&ToLeader::Pong(now_ns())).map_err(lost)?,
            (ToFollower::Signal(signal), Some(crew)) => crew.obey(&signal)?,
            (ToFollower::Farewell(failure), _) => return failure.map(lost).map_or(Ok(()), Err),
            _ => return Err(lost("its messages are out of order".to_owned())),
        }
    }
}
