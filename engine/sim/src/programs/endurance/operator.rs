//! The requests that the commands of the CLI send.

use highwater_client::calls::{
    AlterConfig, AlterConfigs, Compact, ConfigOperation, ConfigResource, DeleteRecords,
    DeleteTopic, ElectUncleanLeaders, ReassignPartitions, Reassignment, RebalancePartitions,
    Target,
};

use super::{BALANCES, Session};
use crate::node::id_of;
use crate::oracle::endurance::Address;

fn moves(addresses: &[Address], machines: &[usize]) -> ReassignPartitions {
    let partitions = addresses.iter().map(|&(topic, partition)| Reassignment {
        topic: topic.to_owned(),
        partition,
        brokers: Some(Vec::from_iter(machines.iter().map(|it| id_of(*it).0))),
    });
    ReassignPartitions {
        partitions: partitions.collect(),
    }
}

impl Session {
    /// `config set`.
    pub async fn set(&mut self, resource: ConfigResource, name: &str, value: &str) {
        let change = AlterConfig {
            name: name.to_owned(),
            operation: ConfigOperation::Set(value.to_owned()),
        };
        let call = AlterConfigs {
            resource,
            changes: vec![change],
            validate_only: false,
        };
        self.insist(async |session| session.client().await.call(Target::Controller, &call).await)
            .await;
    }

    /// `partition move`, without waiting for its end.
    pub async fn reassign(&mut self, address: Address, machines: &[usize]) {
        let call = moves(&[address], machines);
        self.insist(async |session| {
            let results = session.client().await.call(Target::Any, &call).await?;
            results.into_iter().collect::<Result<(), _>>()
        })
        .await;
        self.scene.borrow_mut().counts.reassignments += 1;
    }

    /// `partition unpin`, for partitions that are on these machines.
    pub async fn unpin(&mut self, addresses: &[Address], machines: &[usize]) {
        let call = RebalancePartitions {
            moves: moves(addresses, machines),
            unpins: true,
        };
        self.insist(async |session| {
            let results = session.client().await.call(Target::Any, &call).await?;
            results.into_iter().collect::<Result<(), _>>()
        })
        .await;
    }

    /// `topic delete`.
    pub async fn delete_topic(&mut self, name: &str) {
        let call = DeleteTopic {
            name: name.to_owned(),
        };
        self.insist(async |session| session.client().await.call(Target::Controller, &call).await)
            .await;
    }

    /// `partition recover --execute`, once.
    pub async fn elect_uncleanly(&mut self, (topic, partition): Address) {
        let call = ElectUncleanLeaders {
            topic: topic.to_owned(),
            partitions: vec![partition],
        };
        self.attempt(async |session| session.client().await.call(Target::Controller, &call).await)
            .await;
    }

    /// `topic compact --accept-loss`, `group accept-loss`, `transaction accept-loss` or `topic
    /// delete-records`, whichever applies to the partition, once. Its holes end at `holes_end`.
    pub async fn accept_loss(&mut self, address: Address, holes_end: i64) {
        let (name, partition) = address;
        let topic = name.to_owned();
        self.attempt(async |session| {
            let client = session.client().await;
            if address == BALANCES {
                return client
                    .call_leader(
                        name,
                        partition,
                        &Compact {
                            topic,
                            partition,
                            accepts_loss: true,
                        },
                    )
                    .await;
            }
            let before = if highwater_meta::image::is_internal(name) {
                -1
            } else {
                holes_end
            };
            client
                .call_leader(
                    name,
                    partition,
                    &DeleteRecords {
                        topic,
                        partition,
                        before,
                    },
                )
                .await
        })
        .await;
    }
}
