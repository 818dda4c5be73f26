//! An operator who requests passes of compaction. Where the topic deletes records too, the operator also
//! switches compaction off and on.

use highwater_base::prng::Prng;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, Compact, ConfigOperation, ConfigResource, Target,
};

use super::{connect, is_busy, pause, reconnect_sometimes, wait_for_topic};
use crate::client::TOPIC;
use crate::scene::Shared;

/// See the module. Any request may fail: a node may not know the topic or its latest policy yet.
pub async fn compact(scene: Shared, mut prng: Prng) {
    let shape = scene.borrow().shape.clone();
    let mut client = connect(&scene).await;
    wait_for_topic(&client).await;
    while is_busy(&scene) {
        if shape.allows_deletion() && prng.chance(1, 6) {
            let policy = if prng.chance(1, 3) {
                "delete"
            } else {
                "delete,compact"
            };
            let operation = ConfigOperation::Set(policy.to_owned());
            let call = AlterConfigs {
                resource: ConfigResource::Topic(TOPIC.to_owned()),
                changes: vec![AlterConfig {
                    name: "cleanup.policy".to_owned(),
                    operation,
                }],
                validate_only: false,
            };
            let _ = client.call(Target::Controller, &call).await;
        }
        let partition = prng.below(shape.partitions as u64) as i32;
        let call = Compact {
            topic: TOPIC.to_owned(),
            partition,
            accepts_loss: false,
        };
        let _ = client.call_leader(TOPIC, partition, &call).await;
        pause(&mut prng, 200).await;
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
}
