//! The web console: its pages, and the routes under `/v1` that see the whole cluster.
//!
//! It runs on a thread of its own and has no rights of its own. Records and changes are Kafka requests on a
//! connection to this node that has the caller's principal and address. For what only another node knows,
//! it asks that node's console over the links between the nodes (`relay`).

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)] // This thread is no core, and reads the clock itself.

mod api;
mod arguments;
mod assets;
mod audit;
mod cache;
mod caller;
mod decoder;
mod examiner;
mod failure;
mod guard;
mod history;
mod lag_history;
mod layout;
mod provider;
mod relay;
mod sessions;
mod sso;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_cli_base::schemas::decoder::DecoderArguments;
use highwater_client::driver::on_tokio::{self, Client};
use highwater_ops::inspection::{Found, Inspect, Nodes};
use highwater_ops::{Answer, Node, Question, access, collect};
use highwater_security::authorizer::Subject;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_local;

use crate::cache::Cache;
use crate::failure::Outcome;

pub use guard::{Level, Policy};
pub use provider::SsoSettings;

/// Requests of browsers that are being served, and as many that wait.
const VISITS_MAX: usize = 64;
/// Scans that run at once on this node. Each has a batch in memory.
const SCANS_MAX: usize = 4;
/// Where the thread shares a processor with a core, the core goes first.
const NICENESS: i32 = 10;
/// Caches and connections are dropped after this time without a request.
const IDLE: Duration = Duration::from_secs(60);

/// Connects to this node's Kafka protocol as a subject.
pub type Dial = Arc<dyn Fn(&Subject) -> io::Result<UnixStream> + Send + Sync>;

struct Console {
    node: Arc<Node>,
    policy: Policy,
    dial: Dial,
    relay: relay::Relay,
    sso: Option<sso::Sso>,
    sessions: RefCell<sessions::Sessions>,
    history: RefCell<history::History>,
    layout: Rc<Cache<layout::Layout>>,
    health: Rc<Cache<api::cluster::Health>>,
    examiner: examiner::Examiner,
    scans: Semaphore,
    decoder: decoder::Decoder,
    lags: RefCell<lag_history::LagHistory>,
    downloading: tokio::sync::Mutex<()>,
    idle_clients: RefCell<VecDeque<(Subject, Client)>>,
    last_used: Cell<Instant>,
}

impl Console {
    async fn inspect(&self, core: u16, question: Inspect) -> Outcome<Found> {
        match collect::query(self.node.cores()?, core, Question::Inspect(question)).await? {
            Answer::Found(found) => Ok(found),
            _ => unreachable!("{MATCHING}"),
        }
    }

    fn cores(&self) -> Outcome<std::ops::Range<u16>> {
        Ok(0..self.node.cores()?.count())
    }

    async fn nodes(&self) -> Outcome<Nodes> {
        let Found::Nodes(nodes) = self.inspect(0, Inspect::Nodes).await? else {
            unreachable!("{MATCHING}")
        };
        Ok(nodes)
    }

    async fn keep_time(self: Rc<Self>) {
        while self.cores().is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.cores()
            .into_iter()
            .flatten()
            .for_each(|core| drop(spawn_local(relay::listen(Rc::clone(&self), core))));
        spawn_local(lag_history::keep(Rc::clone(&self)));
        spawn_local(examiner::serve_requests(Rc::clone(&self)));
        spawn_local(examiner::keep_history(Rc::clone(&self)));
        loop {
            // A silent core leaves a gap in the history.
            let _ = history::take_next_sample(&self).await;
            // The endpoint applies the last rules that it has seen if core 0 hangs, so they must be recent.
            let _ = access::rules_for(&self.node, "").await;
            if self.last_used.get().elapsed() > IDLE {
                self.layout.clear();
                self.health.clear();
                self.decoder.stop();
                self.idle_clients.take();
            }
        }
    }
}

const MATCHING: &str = "a core answers the question that it was asked";

fn wall_ms() -> i64 {
    std::time::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_millis() as i64
}

/// Starts the thread, which runs until the process ends.
///
/// # Errors
/// The thread cannot be started.
pub fn start(
    node: Arc<Node>,
    policy: Policy,
    decoder: Option<DecoderArguments>,
    sso: Option<Arc<SsoSettings>>,
    dial: Dial,
) -> io::Result<()> {
    let (sender, mut visits) = mpsc::channel(VISITS_MAX);
    node.console.get_or_init(|| sender);
    let run = async move || {
        let console = Rc::new(Console {
            sso: sso.map(|it| {
                sso::Sso::new(provider::Provider::new(
                    it,
                    Arc::clone(&node.facts.security.tokens),
                ))
            }),
            node,
            policy,
            dial,
            relay: Default::default(),
            sessions: Default::default(),
            history: Default::default(),
            layout: Cache::new(),
            decoder: decoder::Decoder::new(decoder),
            lags: Default::default(),
            health: Cache::new(),
            examiner: Default::default(),
            scans: Semaphore::new(SCANS_MAX),
            downloading: Default::default(),
            idle_clients: Default::default(),
            last_used: Instant::now().into(),
        });
        spawn_local(Rc::clone(&console).keep_time());
        let places = Arc::new(Semaphore::new(VISITS_MAX));
        while let (Ok(place), Some(visit)) = (
            Arc::clone(&places).acquire_owned().await,
            visits.recv().await,
        ) {
            let console = Rc::clone(&console);
            // A change runs to its end even if the browser has left.
            spawn_local(async move {
                let response = guard::respond(&console, &visit).await;
                drop((visit.reply.send(response), place));
            });
        }
    };
    std::thread::Builder::new()
        .name("console".into())
        .spawn(move || {
            let _ = rustix::process::nice(NICENESS);
            if let Err(error) = on_tokio::block_on(run()) {
                tracing::error!(%error, "the web console cannot start");
            }
        })
        .map(drop)
}
