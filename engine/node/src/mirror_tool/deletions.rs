//! Counts the records that a command about a mirror deletes in this cluster.

use highwater_cli_base::deletions::{Forecast, Proposal, Survey};
use highwater_client::driver::on_tokio::Client;
use highwater_meta::mirror::Definition;
use highwater_mirror::effects::{Effect, OwnSettings, effects};

/// What the mirror will delete in these topics. Without a `source`, only the mirror's own settings count.
pub(super) async fn count<'a>(
    mirror: &Definition,
    local: &Client,
    source: Option<&Client>,
    topics: impl IntoIterator<Item = (&'a str, OwnSettings)>,
) -> Forecast {
    let mut total = Forecast::default();
    let mut survey = Survey::new(local);
    for (topic, effect) in effects(mirror, local, source, topics).await {
        total.extend(match effect {
            Ok(effect) => of_topic(&mut survey, topic, effect).await,
            Err(error) => Forecast::unknown(format!("topic {topic}: {error}")),
        });
    }
    total
}

async fn of_topic(survey: &mut Survey<'_, Client>, topic: &str, effect: Effect) -> Forecast {
    let mut forecast = Forecast::default();
    if !effect.settings.is_empty() {
        let settings = effect
            .settings
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect();
        forecast = survey
            .preview(&Proposal::TopicSettings {
                topic: topic.into(),
                settings,
            })
            .await;
    }
    if !effect.starts.is_empty() {
        let proposal = Proposal::DeleteRecords {
            topic: topic.into(),
            before: effect.starts,
        };
        forecast.unite(survey.preview(&proposal).await);
    }
    forecast
}
