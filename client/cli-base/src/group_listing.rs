//! The groups of a cluster, also while some of its nodes are down.

use std::collections::BTreeMap;

use highwater_client::ClientError;
use highwater_client::calls::{GroupList, ListGroups, ListedGroup};
use highwater_client::driver::on_tokio::Client;
use highwater_client::driver::{Coordinators, Responses};

use crate::CommandError;
use crate::coordinators;

pub const OFFSETS_TOPIC: &str = Coordinators::GROUPS.topic;

#[derive(Debug, Default)]
pub struct Listing {
    pub groups: BTreeMap<String, ListedGroup>,
    /// Part of `__consumer_offsets` is lost, possibly with whole groups.
    pub is_damaged: bool,
    /// Why groups may be missing until a node returns, in a sentence each.
    pub gaps: Vec<String>,
}

fn is_damaged(responses: &Responses<GroupList>) -> bool {
    responses.loss().is_some()
}

impl Listing {
    /// The groups in these states, or in any. During a failover it waits for the new coordinators.
    pub async fn fetch(client: &Client, states: &[String]) -> Result<Listing, ClientError> {
        let states = states.to_vec();
        let call = ListGroups { states };
        Ok(Listing::of(
            Coordinators::GROUPS.ask(client, &call, is_damaged).await?,
        ))
    }

    /// The same without waiting.
    pub async fn fetch_once(client: &Client, states: &[String]) -> Result<Listing, ClientError> {
        let states = states.to_vec();
        let call = ListGroups { states };
        Ok(Listing::of(
            Coordinators::GROUPS.ask_once(client, &call).await?,
        ))
    }

    fn of(responses: Responses<GroupList>) -> Listing {
        let is_damaged = is_damaged(&responses);
        let groups = responses
            .found
            .into_iter()
            .flat_map(|(_, list)| list.groups);
        Listing {
            groups: groups.map(|it| (it.group.clone(), it)).collect(),
            is_damaged,
            gaps: coordinators::sentences(Coordinators::GROUPS, "groups", &responses.gaps),
        }
    }

    /// The error of a command that needs all groups.
    pub fn failure(&self) -> Option<CommandError> {
        coordinators::failure(&self.gaps)
    }
}
