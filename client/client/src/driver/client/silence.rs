//! Notices a host that has gone silent, as after a loss of power, which closes no connection.
//!
//! Silence alone proves nothing, because a healthy broker may be slow. So once a response is overdue, the
//! client asks another broker. It gives the connection up only if the cluster has replaced the silent one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::select;
use highwater_base::Now;
use highwater_base::mutants::mutant;

use super::{Client, Inner};
use crate::calls::FetchMetadata;
use crate::driver::Runtime;
use crate::driver::link::Link;
use crate::driver::signal::Signal;
use crate::metadata::MetadataCache;

/// How often connections are looked at while one has a request outstanding.
const TICK: Duration = Duration::from_millis(50);
/// A response is overdue this long after it was expected.
const OVERDUE_MS: u64 = 200;
/// The wait between two questions is this share of the silence so far, and at most a second.
const QUESTIONS_PER_SILENCE: u64 = 10;
const QUESTION_INTERVAL_MS_MAX: u64 = 1_000;
/// After this time a question goes to the next brokers, since these may be silent too.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);
/// It doubles with each timeout in a row, or a slow cluster would get a new connection every second.
const DOUBLINGS_MAX: u32 = 4;

/// The connections of one client, as the watching task has seen them.
#[derive(Default)]
pub(super) struct Watch {
    links: RefCell<Vec<Watched>>,
    /// A request or a connection attempt has begun, or the client has ended.
    pub busy: Rc<Signal>,
    /// The brokers to which a connection is being opened, and since when.
    attempts: RefCell<Vec<(i32, u64)>>,
    is_running: Cell<bool>,
    /// The questions that have failed, which selects the broker for the next one.
    failures: Cell<usize>,
    timeouts_in_a_row: Cell<u32>,
    ask_at_ns: Cell<u64>,
}

/// Keeps a connection attempt under watch until it is dropped.
pub(super) struct Attempt<'a>(&'a Watch, (i32, u64));

impl Watch {
    pub fn begin_attempt(&self, broker: i32, now: Now) -> Attempt<'_> {
        self.attempts.borrow_mut().push((broker, now.monotonic_ns));
        self.busy.notify();
        Attempt(self, (broker, now.monotonic_ns))
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut attempts = self.0.attempts.borrow_mut();
        if let Some(at) = attempts.iter().position(|it| *it == self.1) {
            attempts.swap_remove(at);
        }
    }
}

struct Watched {
    link: Weak<Link>,
    /// `None` for an address that no broker advertises.
    broker: Option<i32>,
    /// When the link last owed nothing or received something, and its reads until then.
    heard_ns: u64,
    reads: u64,
    /// The departures from its broker at the last look, and the requests that came before the latest.
    departures: u64,
    earlier_requests: u64,
}

impl Watched {
    /// Notes which requests may concern a partition that the broker has lost. A later response does not
    /// undo that: it may be the last one, and older than the departure.
    fn follow(&mut self, link: &Link, metadata: &MetadataCache) {
        let is_new = self.broker.is_none();
        let advertised = || metadata.brokers().find(|it| it.has_address(link.address()));
        self.broker = self.broker.or_else(|| Some(advertised()?.id));

        let departures = self.broker.map_or(0, |id| metadata.departures_from(id));
        if std::mem::replace(&mut self.departures, departures) != departures && !is_new {
            self.earlier_requests = link.requests();
        }
    }
}

impl<R: Runtime> Client<R> {
    /// Watches a new link for as long as it is open.
    pub(super) fn watch(&self, link: &Rc<Link>) {
        let watch = &self.inner.watch;
        link.notify_when_busy(Rc::clone(&watch.busy));

        let mut links = watch.links.borrow_mut();
        links.retain(|it| it.link.upgrade().is_some_and(|link| link.is_open()));
        let watched = links.push_mut(Watched {
            link: Rc::downgrade(link),
            broker: None,
            heard_ns: self.now().monotonic_ns,
            reads: 0,
            departures: 0,
            earlier_requests: 0,
        });
        watched.follow(link, &self.inner.metadata.borrow());

        if !watch.is_running.replace(true) {
            // The task may first pause in the middle of a polling client's records.
            watch.busy.reserve();
            R::spawn(run::<R>(Rc::downgrade(&self.inner), Rc::clone(&watch.busy)));
        }
    }

    /// Whether a response or a connection is awaited.
    fn is_waiting(&self) -> bool {
        let links = self.inner.watch.links.borrow();
        let mut links = links.iter().filter_map(|it| it.link.upgrade());
        links.any(|link| link.is_busy()) || !self.inner.watch.attempts.borrow().is_empty()
    }

    /// Marks the links that are overdue. Returns their brokers, and when the first of them fell silent.
    /// After a pause of the task, silence counts from now.
    fn find_silent(&self, now: Now, has_paused: bool) -> (BTreeSet<i32>, u64) {
        let metadata = self.inner.metadata.borrow();
        let (mut silent, mut since_ns) = (BTreeSet::new(), now.monotonic_ns);

        for watched in &mut *self.inner.watch.links.borrow_mut() {
            let Some(link) = watched.link.upgrade().filter(|link| link.is_open()) else {
                continue;
            };
            watched.follow(&link, &metadata);

            let has_read = std::mem::replace(&mut watched.reads, link.reads()) != link.reads();
            if has_read || has_paused || !link.is_busy() {
                watched.heard_ns = now.monotonic_ns;
            }
            // No request was outstanding during the pause.
            if has_paused || has_read && mutant("U24") {
                watched.earlier_requests = 0;
            }

            let silence = Duration::from_nanos(now.monotonic_ns - watched.heard_ns);
            if silence <= link.expected_wait() + Duration::from_millis(OVERDUE_MS) {
                continue;
            }
            link.mark_overdue();
            if link.is_abandoned() {
                // No timeout would ever end it, and later requests would wait behind the lost one.
                link.end();
            } else if let Some(broker) = watched.broker {
                silent.insert(broker);
                since_ns = since_ns.min(watched.heard_ns);
            }
        }

        for &(broker, begun_ns) in &*self.inner.watch.attempts.borrow() {
            let is_late = now.reached(begun_ns + OVERDUE_MS * 1_000_000);
            if is_late && metadata.broker(broker).is_some() {
                silent.insert(broker);
                since_ns = since_ns.min(begun_ns);
            }
        }
        (silent, since_ns)
    }

    /// Renews the metadata of all that the silent brokers lead, at one of the others.
    async fn ask_about(&self, silent: &BTreeSet<i32>) {
        let (others, topics) = self.with_metadata(|metadata| {
            let all = metadata.brokers().map(|it| it.id);
            let topics = silent.iter().flat_map(|id| metadata.topics_led_by(*id));
            (
                Vec::from_iter(all.filter(|id| !silent.contains(id))),
                BTreeSet::from_iter(topics),
            )
        });
        let watch = &self.inner.watch;
        let Some(turn) = watch.failures.get().checked_rem(others.len()) else {
            return;
        };

        let call = FetchMetadata {
            topics: Some(Vec::from_iter(topics)),
        };
        let ask = async |turn: usize| {
            let link = self.idle_link_to(others[turn % others.len()]).await?;
            self.call_on(&link, &call).await
        };
        // The first of the others may be the one that is really gone.
        let second = async {
            if others.len() < 2 || mutant("U25") {
                return std::future::pending().await;
            }
            R::sleep(Duration::from_millis(OVERDUE_MS) + self.round_trips_of_a_login()).await;
            match ask(turn + 1).await {
                Ok(answer) => Ok(answer),
                Err(_) => std::future::pending().await,
            }
        };
        let either = select(Box::pin(ask(turn)), Box::pin(second));
        let ask = async { either.await.factor_first().0 };

        let doublings = watch.timeouts_in_a_row.take();
        let timeout = QUESTION_TIMEOUT * (1 << doublings);
        match R::timeout(timeout + self.round_trips_of_a_login(), ask).await {
            Some(Ok(answer)) => self.learn(answer),
            Some(Err(_)) => watch.failures.update(|count| count + 1),
            None => {
                watch.failures.update(|count| count + 1);
                watch
                    .timeouts_in_a_row
                    .set((doublings + 1).min(DOUBLINGS_MAX));
            }
        }
    }

    /// What opening a connection may add on a long way: TCP, TLS, ApiVersions and SASL.
    fn round_trips_of_a_login(&self) -> Duration {
        let links = self.inner.watch.links.borrow();
        let links = links.iter().filter_map(|it| it.link.upgrade());
        8 * links
            .map(|link| link.round_trip())
            .min()
            .unwrap_or_default()
    }

    /// Ends the overdue links to brokers that have left the cluster, or have lost a partition since they
    /// got a request. Their requests fail, and go to the new leaders.
    fn give_up_replaced(&self) {
        let metadata = self.inner.metadata.borrow();
        let mut links = self.inner.watch.links.borrow_mut();
        for at in 0..links.len() {
            let watched = &mut links[at];
            let overdue = watched.link.upgrade().filter(|link| link.is_overdue());
            let Some((link, broker)) = overdue.zip(watched.broker) else {
                continue;
            };
            watched.follow(&link, &metadata);
            let is_replaced = metadata.broker(broker).is_none()
                || link.owes_one_of_first(watched.earlier_requests);
            if !is_replaced && !mutant("U11") {
                continue;
            }
            link.lost("it is silent, and another broker has taken over".to_owned());

            // An idle link to the same host would make the next request wait again.
            let same = links
                .iter()
                .filter(|it| it.broker.is_none_or(|id| id == broker));
            for other in same.filter_map(|it| it.link.upgrade()) {
                if !other.is_busy() && self.is_spare(&other) {
                    other.end();
                }
            }
        }
    }

    async fn look_for_silence(&self, has_paused: bool) {
        let (now, watch) = (self.now(), &self.inner.watch);
        let (silent, since_ns) = self.find_silent(now, has_paused);
        if silent.is_empty() || mutant("U10") {
            watch.timeouts_in_a_row.set(0);
            return;
        }

        if now.reached(watch.ask_at_ns.get()) {
            self.ask_about(&silent).await;
            let silence_ms = (now.monotonic_ns - since_ns) / 1_000_000;
            let interval_ms = (silence_ms / QUESTIONS_PER_SILENCE).min(QUESTION_INTERVAL_MS_MAX);
            watch.ask_at_ns.set(now.plus_ms(interval_ms));
        }
        self.give_up_replaced();
    }
}

/// The task holds the client only while it works, so that it does not keep it alive.
async fn run<R: Runtime>(inner: Weak<Inner>, busy: Rc<Signal>) {
    let mut has_paused = true;
    while let Some(inner) = inner.upgrade() {
        let client = Client::<R> {
            inner,
            runtime: PhantomData,
        };
        client.look_for_silence(has_paused).await;

        let seen = busy.seen();
        has_paused = !client.is_waiting();
        drop(client);
        match has_paused {
            true => busy.changed_since(seen).await,
            false => R::sleep(TICK).await,
        }
    }
}
