//! How many records a change would delete. The pages ask before they make the change.

use highwater_cli_base::deletions::{self, Brokers, Forecast, PreviewDeletion, Proposal};
use highwater_client::calls::ConfigResource;

use super::settings::{Settings, alteration};
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};

impl Brokers for Caller {
    async fn ask(&self, broker: Option<i32>, call: PreviewDeletion) -> Result<Forecast, String> {
        let node = broker.unwrap_or(self.console.node.facts.node_id);
        self.on(node, call).await.map_err(|Failure(_, why)| why)
    }
}

pub(super) async fn preview_here(caller: &Caller, call: PreviewDeletion) -> Outcome<Forecast> {
    caller.call(&call).await
}

pub(super) async fn preview(caller: &Caller, fields: &Arguments) -> Outcome {
    if let Some(settings) = fields.get("settings")? {
        return of_settings(caller, fields, settings).await;
    }

    let topic = caller.topic(fields).await?.0;
    let proposal = match fields.get("offsets")? {
        Some(before) => Proposal::DeleteRecords { topic, before },
        None => Proposal::DeleteTopic { topic },
    };
    let forecast = deletions::preview(caller, &proposal).await;
    match forecast.rejection {
        Some(why) => Err(Failure::invalid(why)),
        None => Ok(forecast.to_json()),
    }
}

async fn of_settings(caller: &Caller, fields: &Arguments, settings: Settings) -> Outcome {
    let resource = if !fields.0["topic"].is_null() {
        ConfigResource::Topic(caller.topic(fields).await?.0)
    } else if !fields.0["node"].is_null() {
        ConfigResource::Broker(fields.int("node", None)?)
    } else {
        ConfigResource::AllBrokers
    };
    let mut call = alteration(resource, settings);
    let proposal = Proposal::of_settings(&call);

    // Nobody is asked to confirm a change that will be rejected.
    if proposal.may_delete() {
        call.validate_only = true;
        caller.call(&call).await?;
    }
    Ok(deletions::preview(caller, &proposal).await.to_json())
}
