//! The mirrors, with their lag and their accounts.

use highwater_mirror::model::Description;
use highwater_mirror::status::{self, Summary};
use highwater_mirror::{Account, describe};
use highwater_ops::inspection::{Found, Inspect};
use serde_json::json;

use super::listing;
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};
use crate::{MATCHING, wall_ms};

pub(super) async fn list(caller: &Caller, it: &Arguments) -> Outcome {
    let all = describe(&caller.client().await?, "").await?;
    let (page, total) = it.page(
        all.mirrors
            .iter()
            .map(|it| Summary::of_mirror(&all, &it.name, wall_ms()).document(it)),
    )?;
    Ok(listing(page, total, &[]))
}

async fn described(caller: &Caller, name: &str) -> Outcome<Description> {
    let all = describe(&caller.client().await?, name).await?;
    if all.mirrors.iter().all(|it| it.name != name) {
        return Err(Failure::missing(format!("there is no mirror {name:?}")));
    }
    Ok(all)
}

pub(super) async fn partitions(caller: &Caller, it: &Arguments) -> Outcome {
    let name = it.text("mirror")?;
    let all = described(caller, &name).await?;
    let (page, total) = it.page(status::rows(&all, &name, wall_ms()).map(|it| it.document()))?;
    let notes = Vec::from_iter(status::notes(&all).into_iter().cloned());

    let mut document = listing(page, total, &notes);
    let lines = Account::reported(&all, &name, wall_ms())
        .lines()
        .into_iter();
    document["account"] = lines
        .map(|(label, text)| json!({"label": label, "text": text}))
        .collect();
    Ok(document)
}

/// The mirror that keeps a topic read-only, if any.
pub(super) async fn of_topic(caller: &Caller, it: &Arguments) -> Outcome {
    let (topic, _) = caller.topic(it).await?;
    let question = Inspect::Shares(vec![topic.clone()]);
    let Found::Shares(shares) = caller.console.inspect(0, question).await? else {
        unreachable!("{MATCHING}")
    };
    let mirror = shares.into_iter().find_map(|it| it.mirror);
    Ok(json!({ "topic": topic, "mirror": mirror }))
}
