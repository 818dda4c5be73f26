//! An operator of a node whose disk is gone: the others do without it, and it joins anew with an empty one.

use highwater_base::prng::Prng;
use highwater_client::calls::{
    FetchMetadata, ListReassignments, ReassignPartitions, Reassignment, Target, UnregisterBroker,
};
use highwater_client::driver::any_runtime::Client;

use super::{connect, pause, reconnect_sometimes};
use crate::lan::Lan;
use crate::scene::Shared;

/// Moves every partition for which `wanted` has other brokers than it has; whether there were any. What is
/// refused or lost is tried again.
async fn move_all(client: &Client<Lan>, wanted: impl Fn(&[i32]) -> Vec<i32>) -> Option<bool> {
    let all = FetchMetadata { topics: None };
    let metadata = client.call(Target::Any, &all).await.ok()?;
    let mut moves = Vec::new();
    for topic in metadata.topics {
        for partition in topic.partitions {
            let brokers = wanted(&partition.replicas);
            if brokers != partition.replicas {
                moves.push(Reassignment {
                    topic: topic.name.clone(),
                    partition: partition.index,
                    brokers: Some(brokers),
                });
            }
        }
    }
    let call = ReassignPartitions { partitions: moves };
    if call.partitions.is_empty() {
        return Some(false);
    }
    client.call(Target::Any, &call).await.ok()?;
    Some(true)
}

/// Takes the node off the list, says that it may start anew, and gives partitions back what they had there.
pub async fn replace_disk(scene: Shared, node: i32, mut prng: Prng) {
    let mut client = connect(&scene).await;
    loop {
        let without = |replicas: &[i32]| {
            let others = replicas.iter().copied().filter(|it| *it != node);
            others.collect()
        };
        let _ = move_all(&client, without).await;
        let remove = UnregisterBroker { broker: node };
        match client.call(Target::Controller, &remove).await {
            Ok(_) => break,
            // The answer to an earlier call was lost.
            Err(error) if error.to_string().contains("not currently registered") => break,
            Err(_) => pause(&mut prng, 100).await,
        }
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
    scene.borrow_mut().may_rejoin = true;
    replicate_everywhere(scene, prng).await;
}

/// Gives every partition a replica on every node, and waits until they are copied.
pub async fn replicate_everywhere(scene: Shared, mut prng: Prng) {
    let mut client = connect(&scene).await;
    let all: Vec<i32> = (1..=scene.borrow().shape.nodes as i32).collect();
    loop {
        let with = |replicas: &[i32]| {
            let missing = all.iter().copied().filter(|it| !replicas.contains(it));
            replicas.iter().copied().chain(missing).collect()
        };
        let moved = move_all(&client, with).await;
        let moving = client.call(Target::Any, &ListReassignments).await;
        if moved == Some(false) && moving.is_ok_and(|moving| moving.is_empty()) {
            break;
        }
        pause(&mut prng, 100).await;
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
}
