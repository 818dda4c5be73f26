//! The topics under load: creates them, fills them, and asks the broker how they are set up.

pub mod removal;

use std::collections::BTreeSet;

use highwater_cli_base::interrupt::Interrupt;
use highwater_client::calls::{ConfigResource, CreateTopic, DescribeConfigs, OffsetSpec, Target};
use highwater_client::driver::on_monoio::{Client, ProducerHandle};
use highwater_client::{ClientError, RecordToSend};

use crate::payload::Values;
use crate::reporting::print_line;
use crate::worker::in_words;
use crate::workload::describe::Rows;
use crate::workload::{Fill, Ownership, Topics, Workload};

/// Creates the topic unless it is there. Returns whether it is new. An existing one keeps its
/// configuration.
pub async fn ensure(client: &Client, wanted: &CreateTopic) -> Result<bool, String> {
    match client.topic_partitions(&wanted.name).await {
        Ok(_) => warn_of_other_configs(client, wanted).await.map(|()| false),
        Err(ClientError::UnknownTopic { .. }) => create(client, wanted).await.map(|()| true),
        Err(error) => Err(in_words(error)),
    }
}

async fn create(client: &Client, wanted: &CreateTopic) -> Result<(), String> {
    let created = client.call(Target::Controller, wanted).await;
    created.map(drop).map_err(in_words)
}

/// Each key with its value, in the order of the keys.
async fn configs(client: &Client, topic: &str) -> Result<Vec<(String, String)>, ClientError> {
    let call = DescribeConfigs {
        resource: ConfigResource::Topic(topic.to_owned()),
    };
    let entries = client.call(Target::Controller, &call).await?.into_iter();
    let mut configs: Vec<_> = entries
        .filter_map(|it| Some((it.name, it.value?)))
        .collect();
    configs.sort();
    Ok(configs)
}

async fn warn_of_other_configs(client: &Client, wanted: &CreateTopic) -> Result<(), String> {
    // A user who sets no key does not need the right to describe them.
    if wanted.configs.is_empty() {
        return Ok(());
    }
    let name = &wanted.name;
    let in_force = configs(client, name).await;
    let in_force =
        in_force.map_err(|error| format!("cannot check --topic-config against {name}: {error}"))?;

    for (key, value) in &wanted.configs {
        let found = in_force.iter().find(|(name, _)| name == key);
        let found = found.map_or("unknown", |(_, value)| value);
        if found != value {
            print_line(&format!(
                "highwater: {name} exists, so its {key} stays {found:?} instead of {value:?}; \
                 `highwater config set` changes it"
            ));
        }
    }
    Ok(())
}

/// Creates and fills a workload's topics. It adds each temporary one to `temporary`, also if it fails
/// later.
pub async fn prepare(
    client: &Client,
    (workload, id): (&Workload, u64),
    temporary: &mut Vec<String>,
    interrupt: &Interrupt,
) -> Result<(), String> {
    let mut topics = workload.topic_names(id);
    // A missing topic has to stop the run before anything is created.
    topics.sort_by_key(|(_, topics)| topics.ownership != Ownership::Existing);

    let mut fills = Vec::new();
    for (name, topics) in topics.iter().take_while(|_| !interrupt.has_come()) {
        let wanted = CreateTopic {
            name: name.clone(),
            partitions: topics.partitions,
            replication_factor: topics.replication_factor,
            configs: topics.configs.clone(),
        };
        let is_new = match topics.ownership {
            Ownership::Existing => client
                .topic_partitions(name)
                .await
                .map(|_| false)
                .map_err(in_words)?,
            Ownership::Named => ensure(client, &wanted).await?,
            Ownership::Temporary => {
                create(client, &wanted).await?;
                temporary.push(name.clone());
                true
            }
        };
        let wanted = topics
            .fill
            .as_ref()
            .filter(|it| is_new || it.adds_to_existing);
        fills.extend(wanted.map(|it| (name, it)));
    }

    for (name, wanted) in fills {
        fill(client, name, wanted, interrupt).await?;
    }
    Ok(())
}

/// An offset of each partition. It waits for the leaders of a new topic.
pub async fn offsets(client: &Client, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>, String> {
    let offsets = client.list_offsets(topic, spec).await.map_err(in_words)?;
    let known = |(partition, offset): (i32, Result<Option<i64>, ClientError>)| {
        let offset = offset.map_err(in_words)?;
        offset.ok_or_else(|| format!("the broker names no offset of {topic}-{partition}"))
    };
    offsets.into_iter().map(known).collect()
}

/// The records in all partitions, and how many partitions there are.
async fn count(client: &Client, topic: &str) -> Result<(u64, u64), String> {
    let starts = offsets(client, topic, OffsetSpec::Beginning).await?;
    let ends = offsets(client, topic, OffsetSpec::End).await?;
    let records = ends.iter().sum::<i64>() - starts.iter().sum::<i64>();
    Ok((records.max(0) as u64, ends.len() as u64))
}

/// Fills the topic up, as fast as the broker takes it.
async fn fill(
    client: &Client,
    topic: &str,
    fill: &Fill,
    interrupt: &Interrupt,
) -> Result<(), String> {
    let wanted = (fill.bytes as f64 / fill.payload.mean_bytes()) as u64;
    let (there, partitions) = count(client, topic).await?;
    let producer = ProducerHandle::start(client, fill.settings.clone(), |_| {});
    let mut values = Values::new(&fill.payload, there);

    for index in there..wanted {
        let record = RecordToSend {
            value: Some(values.unmarked()),
            partition: Some((index % partitions) as i32),
            ..Default::default()
        };
        producer.send(topic, &record).await.map_err(in_words)?;
        if index % 1024 == 0 {
            if interrupt.has_come() {
                return Ok(());
            }
            // Lets what was queued leave.
            monoio::time::sleep(std::time::Duration::ZERO).await;
        }
    }
    producer.flush().await;

    match count(client, topic).await?.0 {
        found if found >= wanted => Ok(()),
        found => Err(format!(
            "only {found} of {wanted} records are in {topic} after filling it"
        )),
    }
}

/// Adds the set-up of each entry's first topic to the rows, as the broker reports it.
pub async fn describe(
    client: &Client,
    (workload, id): (&Workload, u64),
    rows: &mut Rows,
) -> Result<(), String> {
    let names = workload.topic_names(id);
    for (entry, topics) in workload.topics.iter().enumerate() {
        let name = &names[workload.topics_of(entry).start].0;
        workload.begin_topics(topics, rows);
        describe_one(client, name, topics, rows).await?;
    }
    Ok(())
}

async fn describe_one(
    client: &Client,
    name: &str,
    topics: &Topics,
    rows: &mut Rows,
) -> Result<(), String> {
    rows.add(
        "partitions",
        client.topic_partitions(name).await.map_err(in_words)?,
    );
    let replicas: BTreeSet<String> = client.with_metadata(|metadata| {
        let partitions = metadata
            .topic(name)
            .into_iter()
            .flat_map(|it| &it.partitions);
        partitions.map(|it| it.replicas.len().to_string()).collect()
    });
    rows.add("replicas", Vec::from_iter(replicas).join(", "));

    match configs(client, name).await {
        Ok(configs) => {
            let is_named = |key: &str| topics.configs.iter().any(|(named, _)| named == key);
            let named = configs.iter().filter(|(key, _)| is_named(key));
            let named: Vec<_> = named.map(|(key, value)| format!("{key}={value}")).collect();
            rows.add("topic configuration", named.join(" "));
            configs.iter().for_each(|(key, value)| rows.add(key, value));
        }
        // A load needs no right to describe configurations.
        Err(_) => rows.add("topic configuration", "unknown"),
    }
    Ok(())
}
