//! Finds a connection for requests that any broker can serve.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use highwater_base::mutants::mutant;

use super::Client;
use crate::calls::Call;
use crate::driver::Runtime;
use crate::driver::link::Link;
use crate::driver::signal::Signal;
use crate::error::{ClientError, ErrorKind};
use crate::metadata::Broker;

/// How long an address may take before the next one is tried beside it. Metadata can list brokers that
/// are silent, and each of them would otherwise cost the whole connect timeout.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(500);
/// How long a question may take before another connection gets it too. During an election a healthy broker
/// holds metadata back for less than this.
const SECOND_QUESTION_AFTER: Duration = Duration::from_secs(1);
/// A further spare link replaces an idle one.
const SPARE_LINKS_MAX: usize = 4;

/// The connection attempts of one search.
#[derive(Default)]
struct Search {
    running: Cell<usize>,
    found: RefCell<Option<Rc<Link>>>,
    /// Each with the position of its address.
    errors: RefCell<Vec<(usize, ClientError)>>,
    attempt_ended: Signal,
}

impl Search {
    async fn until_an_attempt_ends(&self) {
        let seen = self.attempt_ended.seen();
        self.attempt_ended.changed_since(seen).await;
    }

    /// The error of the last address, unless a broker has given a reason, such as a wrong password.
    fn failure(&self) -> ClientError {
        let errors = self.errors.take().into_iter();
        let best =
            errors.max_by_key(|(position, error)| (error.kind() == ErrorKind::Fatal, *position));
        let no_address = || ClientError::Usage("no broker is known".to_string());
        best.map_or_else(no_address, |(_, error)| error)
    }
}

impl<R: Runtime> Client<R> {
    /// A link to any broker: an open one, or else the first that a search opens.
    pub(in crate::driver) async fn any_link(&self) -> Result<Rc<Link>, ClientError> {
        if let Some(link) = self.any_open_link() {
            return Ok(link);
        }

        let search = Rc::new(Search::default());
        for (position, address) in self.addresses_in_turn().into_iter().enumerate() {
            self.begin_attempt(position, address, Rc::clone(&search));
            R::timeout(NEXT_ADDRESS_AFTER, search.until_an_attempt_ends()).await;
            if let Some(link) = search.found.take() {
                return Ok(link);
            }
        }

        while search.running.get() > 0 {
            search.until_an_attempt_ends().await;
            if let Some(link) = search.found.take() {
                return Ok(link);
            }
        }

        Err(search.failure())
    }

    /// An idle link is better than one on which a fetch may wait. An overdue one is none.
    fn any_open_link(&self) -> Option<Rc<Link>> {
        let (links, spare) = (self.inner.links.borrow(), self.inner.spare_links.borrow());
        let all = links.values().chain(&*spare);
        let usable = all.filter(|link| link.is_open() && !link.is_overdue());
        usable.min_by_key(|link| link.is_busy()).cloned()
    }

    /// A link to a broker on which no other request is ahead.
    pub(super) async fn idle_link_to(&self, broker: i32) -> Result<Rc<Link>, ClientError> {
        let address = self.address_of(broker)?;
        let is_fit =
            |link: &Rc<Link>| link.is_open() && !link.is_busy() && link.address() == address;
        let spare = self.inner.spare_links.borrow().clone();
        if let Some(link) = self.open_link(broker).into_iter().chain(spare).find(is_fit) {
            return Ok(link);
        }
        self.open(&address)
            .await
            .inspect(|link| self.keep_spare(link))
    }

    fn keep_spare(&self, link: &Rc<Link>) {
        let mut spare = self.inner.spare_links.borrow_mut();
        spare.retain(|it| it.is_open());
        if spare.len() >= SPARE_LINKS_MAX
            && let Some(idle) = spare.iter().position(|it| !it.is_busy())
        {
            spare.remove(idle).end();
        }
        spare.push(Rc::clone(link));
    }

    pub(super) fn is_spare(&self, link: &Rc<Link>) -> bool {
        let spare = self.inner.spare_links.borrow();
        spare.iter().any(|it| Rc::ptr_eq(it, link))
    }

    /// Runs a call that changes nothing at any broker. If that one fails or is late, another gets it too.
    pub(in crate::driver) async fn ask_any<C: Call>(
        &self,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let link = self.any_link().await?;
        let mut first = pin!(self.call_on(&link, call));
        let second = Box::pin(async { self.call_on(&self.any_link().await?, call).await });

        // On a slow cluster each question would otherwise cost a connection.
        let patience = SECOND_QUESTION_AFTER.max(2 * self.inner.last_question.get());
        let asked_ns = self.now().monotonic_ns;
        let answer = match R::timeout(patience, &mut first).await {
            Some(Err(ClientError::Disconnected { .. })) => second.await,
            Some(result) => result,
            None if mutant("U20") => first.await,
            None => match select(first, second).await {
                Either::Left((Ok(answer), _)) | Either::Right((Ok(answer), _)) => Ok(answer),
                Either::Left((Err(_), second)) => second.await,
                Either::Right((Err(_), first)) => first.await,
            },
        };

        let took = Duration::from_nanos(self.now().monotonic_ns - asked_ns);
        self.inner.last_question.set(took);
        answer
    }

    /// The bootstrap addresses and the known brokers. Each search begins one further on, so that the
    /// client leaves a node that is cut off from its cluster.
    fn addresses_in_turn(&self) -> Vec<String> {
        let mut addresses = self.inner.bootstrap.clone();
        self.with_metadata(|metadata| addresses.extend(metadata.brokers().map(Broker::address)));

        let searches = self.inner.searches.get();
        self.inner.searches.set(searches + 1);
        let first = searches.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        addresses
    }

    /// The attempt is a task, so that it goes on beside the next one.
    fn begin_attempt(&self, position: usize, address: String, search: Rc<Search>) {
        let client = self.clone();
        search.running.set(search.running.get() + 1);

        R::spawn(async move {
            match client.open(&address).await {
                Ok(link) => {
                    // Another attempt may have been quicker.
                    let first = client.any_open_link();
                    match first {
                        Some(_) => link.end(),
                        None => client.keep_spare(&link),
                    }
                    search.found.replace(first.or(Some(link)));
                }
                Err(error) => search.errors.borrow_mut().push((position, error)),
            }
            search.running.set(search.running.get() - 1);
            search.attempt_ended.notify();
        });
    }
}
