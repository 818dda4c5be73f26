//! A session's connection to its source, and what it knows of the originals of its partitions.
//!
//! Fetches name the topic's id and the leader's epoch, so they fail when the metadata is outdated. While
//! nothing fails, it is therefore renewed only now and then.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::driver::any_runtime::Client;

use super::{Led, Session};
use crate::MirrorError;
use crate::bulk::settings::{Kind, describe};
use crate::copier::Host;
use crate::sites::{Sites, Topics};
use crate::topics::delete_retention_ms;

/// In rounds of the session.
const METADATA_EVERY: u64 = 20;
const SETTINGS_EVERY: u64 = 40;
const FORGET_EVERY: u64 = 7200;
/// While something fails, the session connects anew after so many rounds. The number doubles each time.
const RENEWAL_ROUNDS: (u64, u64) = (2, 64);

pub(super) struct SourceView {
    pub topics: Result<Topics, MirrorError>,
    /// The `delete.retention.ms` of each topic, or `None` if it is not compacted.
    pub delete_retention: BTreeMap<String, Result<Option<i64>, MirrorError>>,
}

pub(super) struct Watcher {
    pub view: SourceView,
    round: u64,
    /// The rounds for which something has been failing, and that of the next new connection.
    failing_rounds: u64,
    renews_at: u64,
}

impl Default for Watcher {
    fn default() -> Watcher {
        Watcher {
            view: SourceView {
                topics: Ok(Topics::new()),
                delete_retention: BTreeMap::new(),
            },
            round: 0,
            failing_rounds: 0,
            renews_at: 0,
        }
    }
}

/// Connecting reads the credentials again. Lanes and duties use the new client from their next attempt on.
async fn connect<H: Host>(
    session: &Session<H>,
    as_owner: &Client<H::Runtime>,
) -> Result<Sites<H::Runtime>, MirrorError> {
    let source = session.host.connect_source(&session.mirror).await;
    let sites = Sites {
        mirror: session.mirror.clone(),
        local: as_owner.clone(),
        source: source.map_err(MirrorError::Source)?,
    };
    session.sites.replace(Some(sites.clone()));
    Ok(sites)
}

impl Watcher {
    /// Open connections outlive a change of password, so any failure may be that of a new login.
    fn is_renewal_due(&mut self, is_failing: bool) -> bool {
        let (least, most) = RENEWAL_ROUNDS;
        if !is_failing {
            (self.failing_rounds, self.renews_at) = (0, least);
            return false;
        }
        self.failing_rounds += 1;
        let is_due = self.failing_rounds >= self.renews_at;
        if is_due {
            self.renews_at = self.failing_rounds + self.failing_rounds.clamp(least, most);
        }
        is_due
    }

    fn lacks(&self, it: &Led<'_>) -> bool {
        let topic = self
            .view
            .topics
            .as_ref()
            .ok()
            .and_then(|all| all.get(&it.topic.link.topic));
        topic.is_none_or(|topic| topic.partitions.len() <= it.index as usize)
    }

    async fn renew_settings<H: Host>(
        &mut self,
        sites: &Sites<H::Runtime>,
        names: &BTreeSet<String>,
    ) {
        let (known, renews_all) = (
            &mut self.view.delete_retention,
            self.round.is_multiple_of(SETTINGS_EVERY),
        );
        known.retain(|name, found| names.contains(name) && found.is_ok() && !renews_all);

        let unknown = Vec::from_iter(names.iter().filter(|name| !known.contains_key(*name)));
        let keys = ["cleanup.policy", "delete.retention.ms"];
        for (name, found) in describe(&sites.source, Kind::Topic, unknown, Some(&keys)).await {
            let retention = found.map(|it| delete_retention_ms(&it.effective));
            known.insert(name, retention.map_err(MirrorError::Source));
        }
    }

    /// One round of the session.
    pub async fn update<H: Host>(
        &mut self,
        session: &Session<H>,
        as_owner: &Client<H::Runtime>,
        led: &[Led<'_>],
    ) {
        self.round += 1;
        let has_problem = session
            .cursors
            .borrow()
            .values()
            .any(|it| !it.borrow().progress.problem.is_empty());
        let is_failing = has_problem || session.findings.borrow().has_failures();
        let renews = self.is_renewal_due(is_failing);

        let sites = match session.sites() {
            // If the new credentials fail, the open connections may still work.
            Some(former) if renews => connect(session, as_owner).await.unwrap_or(former),
            Some(sites) => sites,
            None => match connect(session, as_owner).await {
                Ok(sites) => sites,
                Err(error) => return self.view.topics = Err(error),
            },
        };
        if self.round.is_multiple_of(FORGET_EVERY) {
            sites.local.forget_topics();
            sites.source.forget_topics();
        }

        let names = BTreeSet::from_iter(led.iter().map(|it| it.topic.link.topic.clone()));
        if has_problem
            || self.view.topics.is_err()
            || self.round.is_multiple_of(METADATA_EVERY)
            || led.iter().any(|it| self.lacks(it))
        {
            self.view.topics = sites
                .source_topics(Some(names.iter().cloned().collect()))
                .await;
        }
        match self.view.topics {
            Ok(_) => self.renew_settings::<H>(&sites, &names).await,
            Err(_) => _ = session.sites.take(),
        }
    }
}
