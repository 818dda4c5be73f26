//! Copies from one broker of the source to this node. It fetches while it appends the previous response.

mod opening;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use highwater_base::Now;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_meta::mirror::Step;

use crate::MirrorError;
use crate::appending::{Run, append};
use crate::batches::Converter;
use crate::calls::OwnedLink;
use crate::copier::Host;
use crate::cursor::Cursor;
use crate::fetching::{Fetcher, Row, Wanted};
use crate::session::{Session, Shared};
use crate::sites::{Sites, change_in_pages};
use crate::team::Share;
use crate::turns::Turns;

const PAUSE: Duration = Duration::from_millis(100);
const RECONNECT: Duration = Duration::from_millis(500);

/// Batches to append, and the cursor of each run.
type Pending = (Vec<Shared>, Vec<Run>);

struct Lane<'a, H: Host> {
    session: &'a Session<H>,
    sites: Sites<H::Runtime>,
    broker: i32,
    local: OwnedLink,
    source: OwnedLink,
}

pub(crate) async fn run<H: Host>(session: Rc<Session<H>>, broker: i32) {
    let mut share = Share::new(session.host.team());
    loop {
        // Each attempt takes the session's newest client, and so its newest credentials.
        let Some(sites) = session.sites() else {
            H::Runtime::sleep(RECONNECT).await;
            continue;
        };
        let attempt = async {
            Lane::connect(&session, sites, broker)
                .await?
                .copy(&mut share)
                .await
        };
        let Err(error) = attempt.await else { continue };

        for cursor in session.cursors_at(broker) {
            cursor.borrow_mut().fail(session.now(), &error);
        }
        share.window(false);
        H::Runtime::sleep(RECONNECT).await;
    }
}

impl<'a, H: Host> Lane<'a, H> {
    async fn connect(
        session: &'a Session<H>,
        sites: Sites<H::Runtime>,
        broker: i32,
    ) -> Result<Self, MirrorError> {
        let limit = session.host.team().batch_bytes_max();
        let source = sites.source.dedicated_link(Some(broker), limit).await;
        let source = OwnedLink(source.map_err(MirrorError::Source)?);
        let local = OwnedLink(sites.local.dedicated_link(None, limit).await?);
        Ok(Lane {
            session,
            sites,
            broker,
            local,
            source,
        })
    }

    fn now(&self) -> Now {
        self.session.now()
    }

    async fn save(&self, cursors: &[Shared]) -> Result<(), MirrorError> {
        let dirty = cursors
            .iter()
            .map(|it| it.borrow())
            .filter(|it| it.is_dirty);
        let dirty = Vec::from_iter(dirty.map(|it| (it.identity.key, it.checkpoint.clone())));
        change_in_pages(
            &self.sites.local,
            &self.sites.mirror.name,
            &dirty,
            Step::Checkpoints,
        )
        .await?;

        for cursor in cursors {
            cursor.borrow_mut().is_dirty = false;
        }
        Ok(())
    }

    /// The partitions that can be fetched.
    async fn ready(&self) -> Result<Vec<Shared>, MirrorError> {
        let (mut cursors, now) = (self.session.cursors_at(self.broker), self.now());
        let is_due = |it: &Cursor| {
            it.position.is_none() && it.checkpoint.stop.is_empty() && now.reached(it.retry_at_ns)
        };
        let due = Vec::from_iter(cursors.iter().filter(|it| is_due(&it.borrow())).cloned());
        if !due.is_empty() {
            self.open(&due).await;
        }

        self.save(&cursors).await?;
        cursors.retain(|it| it.borrow().position.is_some());
        Ok(cursors)
    }

    async fn store(&self, (cursors, mut runs): Pending) -> Result<(), MirrorError> {
        append::<H::Runtime>(&self.local.0, &mut runs).await?;
        for (cursor, run) in cursors.iter().zip(runs) {
            match run.result {
                Ok(()) => cursor.borrow_mut().stored(),
                Err(error) => cursor.borrow_mut().fail(self.now(), &error.into()),
            }
        }
        Ok(())
    }

    fn window(&self, share: &mut Share, cursors: &[Shared]) -> usize {
        let bytes = share.window(cursors.iter().any(|it| it.borrow().turn.is_backlog()));
        match self.sites.mirror.bytes_per_second {
            0 => bytes,
            rate => bytes.min(rate as usize / 10 + 1),
        }
    }

    async fn throttle(&self, bytes: usize) {
        let (team, mirror) = (self.session.host.team(), &self.sites.mirror);
        // A fetch without records must not wait for the bytes of other lanes.
        if bytes > 0
            && let delay_ns @ 1.. = team.delay_ns(&mirror.name, bytes, mirror.bytes_per_second)
        {
            H::Runtime::sleep(Duration::from_nanos(delay_ns)).await;
        }
    }

    /// A response was too large or invalid. Its partitions are fetched one by one, to find the cause.
    fn suspect(&self, cursors: &[Shared], error: ClientError) {
        for cursor in cursors {
            cursor.borrow_mut().is_suspect = true;
        }
        if let [only] = cursors {
            only.borrow_mut()
                .fail(self.now(), &MirrorError::Source(error));
        }
    }

    /// Passes a response to its cursors. Returns their batches, and the bytes that were fetched.
    fn convert<'b>(
        &self,
        rows: impl Iterator<Item = (&'b Shared, Row<'b>)>,
        asked_ms: i64,
        converter: &mut Converter,
        turns: &Turns,
    ) -> (Pending, usize) {
        let (now, mut pending, mut bytes) = (self.now(), Pending::default(), 0);
        for (shared, row) in rows {
            let mut cursor = shared.borrow_mut();
            cursor.is_suspect = false;
            let data = match row {
                Row::Changed(data) => Some(data),
                Row::Unchanged => cursor.last_row(),
                Row::Unknown => None,
            };
            let Some((data, before)) = data.zip(cursor.position) else {
                continue;
            };

            bytes += data.records.map_or(0, <[u8]>::len);
            match cursor.fetched((now, asked_ms), &data, converter) {
                Ok(batches) if batches.is_empty() => {}
                Ok(batches) => {
                    pending.extend([(Rc::clone(shared), Run::new(cursor.identity.key, batches))])
                }
                Err(error) => cursor.fail(now, &error),
            }
            if let Some(after) = cursor.position {
                let lag = data.last_stable_offset.saturating_sub(after.read);
                cursor.turn = turns.after(cursor.turn, after.read > before.read, lag);
            }
        }
        (pending, bytes)
    }

    async fn pause(&self) -> Result<(), MirrorError> {
        if !self.source.0.is_open() || !self.local.0.is_open() {
            return Err(MirrorError::Other(
                "a connection was lost; the copier reconnects".into(),
            ));
        }
        H::Runtime::sleep(PAUSE).await;
        Ok(())
    }

    /// It ends when it needs new links.
    async fn copy(&self, share: &mut Share) -> Result<(), MirrorError> {
        let mut converter = Converter::new(self.session.host.team().batch_bytes_max());
        let (mut fetcher, mut turns, mut pending) =
            (Fetcher::default(), Turns::default(), Pending::default());
        loop {
            let mut cursors = self.ready().await?;
            let storing = self.store(std::mem::take(&mut pending));
            let window = self.window(share, &cursors);
            if cursors.is_empty() {
                storing.await?;
                self.pause().await?;
                continue;
            }

            // The source would not repeat the offsets of a partition that has begun anew, so the session
            // forgets it for one fetch.
            let count = cursors.len();
            let is_stale =
                |it: &Cursor| it.last_row().is_none() && fetcher.remembers(it.identity.key);
            cursors.retain(|it| !is_stale(&it.borrow()));
            let suspect = cursors.iter().find(|it| it.borrow().is_suspect).cloned();
            let waits = suspect.is_none() && cursors.len() == count;
            let cursors = suspect.map_or_else(
                || turns.choose(cursors, |it| it.borrow().turn),
                |it| vec![it],
            );

            let wanted_of =
                |it: &Cursor| (Rc::clone(&it.identity), it.position.map_or(0, |at| at.read));
            let wanted = Vec::<Wanted>::from_iter(cursors.iter().map(|it| wanted_of(&it.borrow())));
            let asked_ms = self.now().wall_ms;
            let fetching = fetcher.fetch::<H::Runtime>(&self.source.0, &wanted, window, waits);
            let (stored, response) = join(storing, fetching).await;
            stored?;
            if let Err(error @ ClientError::Protocol { .. }) = response {
                self.suspect(&cursors, error);
                return Ok(());
            }

            let response = response.map_err(MirrorError::Source)?;
            let rows = cursors.iter().zip(fetcher.rows(&response, &wanted)?);
            converter.room = window;
            let bytes;
            (pending, bytes) = self.convert(rows, asked_ms, &mut converter, &turns);
            drop(response);
            self.save(&cursors).await?;
            self.throttle(bytes).await;
        }
    }
}
