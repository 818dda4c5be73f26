//! Finds out where the copies of some partitions go on, with the same few requests for any number of them.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::join;
use highwater_client::ClientError;
use highwater_client::calls::Call;
use highwater_client::driver::any_runtime::Client;
use highwater_client::driver::{Link, Runtime};
use highwater_client::group::TopicPartition;

use super::Lane;
use crate::MirrorError;
use crate::bulk::partitions::{Bound, EpochEnds, Epochs, ListBounds};
use crate::bulk::{Results, take};
use crate::copier::Host;
use crate::cursor::Survey;
use crate::session::Shared;
use crate::topics::original;

/// The results of one call. Its failure is that of every partition.
struct Answers<T>(Result<Results<TopicPartition, T>, ClientError>);

impl<T> Answers<T> {
    async fn of<R: Runtime>(
        client: &Client<R>,
        link: &Rc<Link>,
        call: impl Call<Answer = Results<TopicPartition, T>>,
    ) -> Answers<T> {
        Answers(client.call_on(link, &call).await)
    }

    fn take(&mut self, at: &TopicPartition) -> Result<T, ClientError> {
        take(self.0.as_mut().map_err(|error| error.clone())?, at)
    }
}

impl<H: Host> Lane<'_, H> {
    pub(super) async fn open(&self, cursors: &[Shared]) {
        let (local, source) = (&self.sites.local, &self.sites.source);
        let place = |it: &Shared| it.borrow().identity.place();
        let bounds = |bound| ListBounds::new(cursors.iter().map(place), bound);
        let stored = Vec::from_iter(cursors.iter().map(|it| it.borrow().checkpoint.epoch));
        let checked = cursors.iter().zip(&stored).filter_map(|(it, wanted)| {
            let current = Some(it.borrow().identity.source_epoch).filter(|epoch| *epoch >= 0)?;
            Some((
                place(it),
                Epochs {
                    current,
                    wanted: (*wanted)?,
                },
            ))
        });
        let checked = Vec::from_iter(checked);
        let with_epochs = BTreeSet::from_iter(checked.iter().map(|(at, _)| at.clone()));

        let mut starts = Answers::of(local, &self.local.0, bounds(Bound::Start)).await;
        let mut ends = Answers::of(local, &self.local.0, bounds(Bound::End)).await;
        let epochs = async {
            match checked.is_empty() {
                true => Answers(Ok(Results::new())),
                false => Answers::of(source, &self.source.0, EpochEnds(checked)).await,
            }
        };
        let (mut epochs, mut source_starts) = join(
            epochs,
            Answers::of(source, &self.source.0, bounds(Bound::Start)),
        )
        .await;
        // These requests name topics, and so do the fetches of an old source. It may have created them
        // again.
        let names = BTreeSet::from_iter(cursors.iter().map(|it| place(it).topic));
        let originals = self.sites.source_topics(Some(Vec::from_iter(names))).await;

        for (shared, epoch) in cursors.iter().zip(stored) {
            let (at, mut cursor) = (place(shared), shared.borrow_mut());
            let mut survey = || {
                let originals = originals.as_ref().map_err(Clone::clone)?;
                original((&at.topic, cursor.identity.source_id.0), originals)?;
                let epoch_end = with_epochs.contains(&at).then(|| epochs.take(&at));
                Ok::<_, MirrorError>(Survey {
                    copy: starts.take(&at)?..ends.take(&at)?,
                    epoch_end: epoch_end.transpose().map_err(MirrorError::Source)?,
                    source_start: source_starts.take(&at).map_err(MirrorError::Source)?,
                })
            };
            match survey() {
                // The controller has stored a later epoch meanwhile, which the next round checks.
                Ok(_) if cursor.checkpoint.epoch != epoch => {}
                Ok(survey) => cursor.begin(self.now(), survey),
                Err(error) => cursor.fail(self.now(), &error),
            }
        }
    }
}
