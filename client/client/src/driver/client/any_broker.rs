//! Finds a connection for requests that any broker can serve.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use super::{Client, keep_first};
use crate::driver::Runtime;
use crate::driver::link::Link;
use crate::driver::signal::Signal;
use crate::error::{ClientError, ErrorKind};

/// How long an address may take before the next one is tried beside it. Metadata can list brokers that
/// are silent, and each of them would otherwise cost the whole connect timeout.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(500);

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

    fn any_open_link(&self) -> Option<Rc<Link>> {
        let links = self.inner.links.borrow();
        let bootstrap = self.inner.bootstrap_link.borrow();
        let mut all = links.values().chain(bootstrap.as_ref());
        all.find(|link| link.is_open()).cloned()
    }

    /// The bootstrap addresses and the known brokers. Each search begins one further on, so that the
    /// client leaves a node that is cut off from its cluster.
    fn addresses_in_turn(&self) -> Vec<String> {
        let mut addresses = self.inner.bootstrap.clone();
        self.with_metadata(|metadata| {
            addresses.extend(
                metadata
                    .brokers()
                    .map(|it| format!("{}:{}", it.host, it.port)),
            );
        });

        let searches = self.inner.searches.get();
        self.inner.searches.set(searches + 1);
        let first = searches.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        addresses
    }

    /// The attempt is a task that outlives the search, because a link that is dropped while it opens would
    /// keep its socket.
    fn begin_attempt(&self, position: usize, address: String, search: Rc<Search>) {
        let client = self.clone();
        search.running.set(search.running.get() + 1);

        R::spawn(async move {
            match client.open(&address).await {
                Ok(link) => {
                    let kept = keep_first(&mut client.inner.bootstrap_link.borrow_mut(), link);
                    search.found.replace(Some(kept));
                }
                Err(error) => search.errors.borrow_mut().push((position, error)),
            }
            search.running.set(search.running.get() - 1);
            search.attempt_ended.notify();
        });
    }
}
