//! `highwater partition elect-leaders`: elects the preferred replicas, and waits until they lead.

use std::time::Duration;

use highwater_client::calls::{ElectPreferredLeaders, FetchMetadata, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use crate::CommandError;
use crate::arguments::Common;
use crate::output::print_either;

const POLL: Duration = Duration::from_millis(100);
/// A replica that is catching up misses an election, so the command repeats it after so many polls.
const POLLS_PER_ELECTION: u32 = 10;
/// The command gives up after so many polls without a new leader, and sooner if all those nodes are down.
const POLLS_MAX: u32 = 100;
const POLLS_MAX_IF_DOWN: u32 = 20;

/// A partition that its preferred replica does not lead.
struct Pending {
    name: String,
    preferred: i32,
    is_down: bool,
}

async fn find_pending(client: &Client) -> Result<Vec<Pending>, CommandError> {
    let metadata = client
        .call(Target::Controller, &FetchMetadata { topics: None })
        .await?;

    let mut pending = Vec::new();
    for topic in &metadata.topics {
        for partition in &topic.partitions {
            if let Some(&preferred) = partition.replicas.first()
                && partition.leader != Some(preferred)
            {
                pending.push(Pending {
                    name: format!("{}-{}", topic.name, partition.index),
                    preferred,
                    is_down: metadata.brokers.iter().all(|it| it.id != preferred),
                });
            }
        }
    }
    Ok(pending)
}

/// Returns the partitions whose preferred replica has not taken over.
async fn await_leaders(client: &Client) -> Result<Vec<Pending>, CommandError> {
    let (mut fewest, mut polls) = (usize::MAX, 0);
    loop {
        let pending = find_pending(client).await?;
        if pending.len() < fewest {
            (fewest, polls) = (pending.len(), 0);
        }
        let are_down = pending.iter().all(|it| it.is_down);
        let polls_max = if are_down {
            POLLS_MAX_IF_DOWN
        } else {
            POLLS_MAX
        };
        if pending.is_empty() || polls >= polls_max {
            return Ok(pending);
        }

        tokio::time::sleep(POLL).await;
        polls += 1;
        if polls % POLLS_PER_ELECTION == 0 {
            client
                .call(Target::Controller, &ElectPreferredLeaders)
                .await?;
        }
    }
}

pub(super) async fn run(common: Common) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let wanted = find_pending(&client).await?.len();
    let begun = client
        .call(Target::Controller, &ElectPreferredLeaders)
        .await?;
    let failed = await_leaders(&client).await?;

    // The election also covers topics that this user may not describe.
    let elected = wanted.max(begun).saturating_sub(failed.len());
    let text = if elected == 0 && failed.is_empty() {
        "All partitions are led by their preferred replicas.\n".to_owned()
    } else {
        format!("Partitions whose preferred replica was elected leader: {elected}\n")
    };
    print_either(common.json, &json!({ "elected": elected }), &text)?;

    let Some(first) = failed.first() else {
        return Ok(());
    };
    let state = if first.is_down {
        "down"
    } else {
        "catching up or out of service"
    };
    Err(CommandError::Failed(format!(
        "partitions that their preferred replica does not lead: {}. {} waits for node {}, which is \
         {state}; see `highwater cluster status`",
        failed.len(),
        first.name,
        first.preferred
    )))
}
