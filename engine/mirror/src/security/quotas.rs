//! Copies quotas, and removes the copied ones that the source no longer has.

use highwater_client::calls::{AlterQuotas, ListQuotas, Target};
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::ledger::Book;
use highwater_security::quota::Entity;

use super::note;
use super::origins::{Right, Sighting};
use crate::MirrorError;
use crate::sites::Sites;

impl<R: Runtime> Sites<R> {
    /// Changes one quota, so that a rejected one holds no other up. Returns the reason for a failure.
    async fn alter_quota(&self, entity: &Entity, key: &str, value: Option<f64>) -> Option<String> {
        let call = AlterQuotas {
            entity: entity.clone(),
            values: vec![(key.to_owned(), value)],
        };
        let error = self.local.call(Target::Any, &call).await.err()?;
        Some(MirrorError::Local(error).for_copier())
    }

    pub(super) async fn follow_quotas(&self) -> Result<Vec<Entry>, MirrorError> {
        let [theirs, ours] = self.on_both(&ListQuotas).await?;
        let mut origins = self.origins(Book::Quotas).await?;

        let mut entries = Vec::new();
        for (entity, values) in &ours {
            for (key, value) in values {
                let quota = Right::Quota(entity, key, *value);
                let at_source = theirs.get(entity).and_then(|it| it.get(key));
                let is_removed = at_source.is_none() && origins.follows(quota);
                let seen = Sighting {
                    is_at_source: at_source == Some(value),
                    is_in_scope: true,
                };
                origins.observe(quota, seen);
                if !is_removed {
                    continue;
                }

                match self.alter_quota(entity, key, None).await {
                    None => {
                        let mirror = &self.mirror.name;
                        tracing::info!(
                            mirror,
                            ?entity,
                            ?key,
                            "removed a quota that the source has deleted"
                        );
                        origins.set(quota, None);
                    }
                    Some(why) => {
                        let text = format!(
                            "a quota of {entity:?} that the source has removed stays: {why}"
                        );
                        entries.push(Entry::new(Subject::Rights, Weight::Fault, text));
                    }
                }
            }
        }

        let mut missing = Vec::new();
        for (entity, values) in &theirs {
            let differs = |(key, value): &(&String, &f64)| {
                ours.get(entity).and_then(|it| it.get(*key)) != Some(*value)
            };
            missing.extend(
                values
                    .iter()
                    .filter(differs)
                    .map(|(key, value)| (entity, key, *value)),
            );
        }
        let claimed = missing
            .iter()
            .map(|(entity, key, value)| Right::Quota(entity, key, *value));
        origins.claim(&self.local, claimed).await?;
        for (entity, key, value) in missing {
            if let Some(why) = self.alter_quota(entity, key, Some(value)).await {
                entries.push(note(format!("a quota of {entity:?} is not copied: {why}")));
            }
        }

        origins.finish(&self.local).await?;
        Ok(entries)
    }
}
