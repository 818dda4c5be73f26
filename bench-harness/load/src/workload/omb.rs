//! Reads a workload file and a driver file of the OpenMessaging Benchmark (OMB).

use std::path::Path;

use highwater_client::config::Source;
use highwater_client::security::parse_properties;
use highwater_client::{Config, Role, Security};

use super::field::{Field, Table};
use super::{
    CLIENTS_MAX, Consumers, DRAIN_S, GroupKind, PARTITIONS_MAX, PRODUCE, Phase, Producers,
    SECONDS_MAX, Spread, TOPICS_MAX, Topics, Workload,
};
use crate::keys::Keys;
use crate::pace::{IN_FLIGHT_MAX, Pace, RATES};
use crate::payload::{Content, Payload, VALUE_BYTES};

const WORKLOAD_KEYS: &str = "name topics partitionsPerTopic keyDistributor messageSize \
    messageSizeDistribution useRandomizedPayloads randomBytesRatio randomizedPayloadPoolSize payloadFile \
    subscriptionsPerTopic producersPerTopic consumerPerSubscription producerRate consumerBacklogSizeGB \
    backlogDrainRatio testDurationMinutes warmupDurationMinutes";
const DRIVER_KEYS: &str =
    "name driverClass replicationFactor topicConfig commonConfig producerConfig consumerConfig";
/// How many keys OMB uses.
const KEYS: usize = 10_000;
/// Where OMB begins its search for the highest rate.
const SEARCH_FROM_PER_S: f64 = 10_000.0;
/// OMB's published files ask for this rate to get as much as the broker takes.
const UNTHROTTLED_PER_S: f64 = 1e7;
/// What such a producer keeps unanswered: the default of Java's `buffer.memory`.
const UNTHROTTLED_BYTES: f64 = (32 << 20) as f64;

/// What a driver file sets. Without one, everything has our defaults.
#[derive(Default)]
pub struct Driver {
    replication_factor: Option<i16>,
    topic_configs: Vec<(String, String)>,
    common: Option<Source>,
    producer: Option<Source>,
    consumer: Option<Source>,
}

impl Driver {
    pub fn parse(text: &str) -> Result<Driver, String> {
        let root = Field::of_yaml(text)?;
        let file = root.table(DRIVER_KEYS)?;
        let class = file.require("driverClass")?;
        let kafka_drivers = [".KafkaBenchmarkDriver", ".RedpandaBenchmarkDriver"];
        if !kafka_drivers
            .iter()
            .any(|it| class.text().is_ok_and(|text| text.ends_with(it)))
        {
            return Err(class.wrong("use the file of a KafkaBenchmarkDriver"));
        }

        let properties = |field: &Field| {
            let entries = parse_properties(field.text()?);
            let entries = entries.map_err(|why| field.fault(format!("in {}, {why}", field.key)))?;
            // YAML joins the lines after `>`, and a later message would quote them with any password.
            let is_joined =
                |value: &str| value.split_whitespace().skip(1).any(|it| it.contains('='));
            if entries
                .iter()
                .any(|(_, key, value)| is_joined(value) && !Security::is_secret(key))
            {
                return Err(field.fault(format!(
                    "{} has several settings in one line; write `|` before them",
                    field.key
                )));
            }
            let pairs = entries.into_iter().map(|(_, key, value)| (key, value));
            Ok(pairs.collect::<Vec<_>>())
        };
        let source = |key: &str, role: Role| {
            file.read(key, |field| {
                let source = Source::pairs(properties(field)?);
                // Only here is the line known.
                let checked = Config::new(role).apply(std::slice::from_ref(&source));
                checked.map_err(|why| field.fault(format!("in {key}, {why}")))?;
                match ["group.id", "group.instance.id", "transactional.id"]
                    .into_iter()
                    .find(|it| source.get(it).is_some())
                {
                    Some(own) => Err(field.fault(format!("the run sets {own} itself; remove it"))),
                    None => Ok(source),
                }
            })
        };
        let replicas = file.read("replicationFactor", |it| it.count(1..=100))?;
        Ok(Driver {
            replication_factor: replicas.map(|it| it as i16),
            topic_configs: file.read("topicConfig", properties)?.unwrap_or_default(),
            common: source("commonConfig", Role::Admin)?,
            producer: source("producerConfig", Role::Producer)?,
            consumer: source("consumerConfig", Role::Consumer)?,
        })
    }

    pub fn bootstrap_servers(&self) -> Option<&str> {
        self.common.as_ref()?.get("bootstrap.servers")
    }

    /// The address stays that of `base`, which the command line may have overridden.
    fn config(&self, base: &Config, role: Role) -> Result<Config, String> {
        let own = match role {
            Role::Producer => &self.producer,
            Role::Consumer => &self.consumer,
            _ => &None,
        };
        let sources: Vec<Source> = self.common.iter().chain(own).cloned().collect();

        let mut config = base.clone();
        config.role = role;
        let mut config = config.apply(&sources).map_err(|it| it.to_string())?;
        config.bootstrap_servers.clone_from(&base.bootstrap_servers);
        Ok(config)
    }
}

/// A workload, and whether its file asks for a search for the highest rate.
pub struct Translated {
    pub workload: Workload,
    pub searches: bool,
}

/// `directory` is where the path of the payload begins, and `None` forbids that file.
pub fn parse(
    text: &str,
    directory: Option<&Path>,
    driver: &Driver,
    base: &Config,
) -> Result<Translated, String> {
    let root = Field::of_yaml(text)?;
    let file = root.table(WORKLOAD_KEYS)?;
    let count = |key: &str, allowed| file.require(key)?.count(allowed);
    let minutes = |field: &Field, low| Ok(field.number(low..=SECONDS_MAX / 120.0)? * 60.0);

    let mut topics = Topics::temporary("", count("partitionsPerTopic", 1..=PARTITIONS_MAX)? as i32);
    topics.count = count("topics", 1..=TOPICS_MAX)?;
    topics.replication_factor = driver.replication_factor.unwrap_or(-1);
    topics.configs.clone_from(&driver.topic_configs);

    let payload = payload(&file, directory)?;
    let rate = file.require("producerRate")?.number(0.0..=*RATES.end())?;
    let mut consumers = consumers(&file, driver.config(base, Role::Consumer)?)?;
    let seconds = minutes(file.require("testDurationMinutes")?, 0.001)?;
    let mut phases = vec![Phase {
        name: "test".to_owned(),
        seconds,
    }];
    let mut drain_s = DRAIN_S;
    if let Some(seconds) = backlog_seconds(&file, rate, &payload, consumers.as_mut())? {
        let name = "backlog".to_owned();
        phases.insert(0, Phase { name, seconds });
        // OMB goes on until the backlog is read.
        drain_s = SECONDS_MAX;
    }

    let producers = Producers {
        name: PRODUCE.to_owned(),
        topics: 0,
        count: count("producersPerTopic", 1..=CLIENTS_MAX)?,
        paces: vec![pace(rate, &payload); phases.len()],
        keys: file.read("keyDistributor", keys)?.flatten(),
        spread: Spread::Sticky,
        headers: Vec::new(),
        payload,
        commit_interval: None,
        config: driver.config(base, Role::Producer)?,
    };
    producers.check_size()?;

    let warm_up_s = file.read("warmupDurationMinutes", |it| minutes(it, 0.0))?;
    let workload = Workload {
        title: file
            .read("name", Field::text)?
            .unwrap_or("workload")
            .to_owned(),
        admin: driver.config(base, Role::Admin)?,
        warm_up_s: warm_up_s.unwrap_or(60.0),
        phases,
        drain_s,
        topics: vec![topics],
        producers: vec![producers],
        consumers: consumers.into_iter().collect(),
        expectations: Vec::new(),
    };
    workload.check_size()?;
    Ok(Translated {
        workload,
        searches: rate == 0.0,
    })
}

fn pace(rate: f64, payload: &Payload) -> Pace {
    if rate >= UNTHROTTLED_PER_S {
        let in_flight = (UNTHROTTLED_BYTES / payload.mean_bytes()) as usize;
        return Pace::Closed {
            in_flight: in_flight.clamp(1, IN_FLIGHT_MAX),
        };
    }
    Pace::steady(if rate == 0.0 { SEARCH_FROM_PER_S } else { rate }, 1)
}

fn keys(field: &Field) -> Result<Option<Keys>, String> {
    let kind = field.one_of(&["NO_KEY", "KEY_ROUND_ROBIN", "RANDOM_NANO"])?;
    let keys = Keys::numbered(KEYS);
    Ok([None, Some(keys.clone().in_turn()), Some(keys)][kind].take())
}

/// Each subscription is a group. `None` if there is none.
fn consumers(file: &Table<'_>, config: Config) -> Result<Option<Consumers>, String> {
    let count = |key| Ok::<_, String>(file.read(key, |it| it.count(0..=CLIENTS_MAX))?.unwrap_or(0));
    let (readings, members) = (
        count("subscriptionsPerTopic")?,
        count("consumerPerSubscription")?,
    );
    let group = match config.protocol {
        highwater_client::GroupProtocol::Classic => GroupKind::Classic,
        _ => GroupKind::Consumer,
    };
    Ok((readings > 0 && members > 0).then(|| Consumers {
        readings,
        members,
        group: Some(group),
        ..Consumers::following(config)
    }))
}

/// How long the consumers pause to build the backlog, if the file wants one.
fn backlog_seconds(
    file: &Table<'_>,
    rate: f64,
    payload: &Payload,
    consumers: Option<&mut Consumers>,
) -> Result<Option<f64>, String> {
    if let Some(ratio) = file.get("backlogDrainRatio")
        && ratio.number(0.0..=1.0)? != 1.0
    {
        return Err(ratio.wrong("write 1, because every record is checked"));
    }
    let Some(field) = file.get("consumerBacklogSizeGB") else {
        return Ok(None);
    };
    let bytes = field.number(0.0..=1e6)? * f64::from(1 << 30);
    if bytes == 0.0 {
        return Ok(None);
    }

    let has_rate = rate > 0.0 && rate < UNTHROTTLED_PER_S;
    let Some(consumers) = consumers.filter(|_| has_rate) else {
        return Err(field.wrong("a backlog needs consumers, and a producerRate from 1 to 9999999"));
    };
    consumers.pauses = vec![0];
    // OMB adds up the backlogs of all subscriptions.
    let seconds = bytes / (rate * payload.mean_bytes() * consumers.readings as f64);
    Ok(Some(seconds.max(0.001)))
}

fn payload(file: &Table<'_>, directory: Option<&Path>) -> Result<Payload, String> {
    let is_random = file.read("useRandomizedPayloads", Field::truth)? == Some(true);
    let share = file.read("randomBytesRatio", |it| it.number(0.0..=1.0))?;
    let share = share.filter(|_| is_random).unwrap_or(0.0);
    if let Some(field) = file.get("messageSizeDistribution") {
        // OMB has one value of each size.
        return Ok(Payload::pooled(share, 1).with_sizes(sizes(field)?));
    }

    let size = file.require("messageSize")?;
    let bytes = size.bytes(VALUE_BYTES)? as usize;
    if is_random {
        let pool = file.require("randomizedPayloadPoolSize")?;
        let pool = pool.count(1..=1_000_000_000)? as u64;
        return Ok(Payload::pooled(share, pool).with_sizes(vec![(bytes, 1)]));
    }

    let field = file.require("payloadFile")?;
    let directory = directory.ok_or_else(|| field.wrong("no other file may be read here"))?;
    let payload = Payload::of(&Content::File(directory.join(field.text()?)));
    let payload = payload.map_err(|why| {
        field.wrong(format!(
            "{why}; as in OMB, the path begins at the working directory"
        ))
    })?;
    if payload.file_bytes() != Some(bytes) {
        return Err(size.wrong("write the size of payloadFile"));
    }
    Ok(payload.with_sizes(vec![(bytes, 1)]))
}

/// OMB sends the largest size of each range, such as "1KB-4KB".
fn sizes(field: &Field) -> Result<Vec<(usize, u64)>, String> {
    let mut sizes = Vec::new();
    for range in field.entries()? {
        let largest = range.key.split_once('-').map_or("", |(_, end)| end);
        let bytes = parse_size::Config::new()
            .with_binary()
            .parse_size(largest.trim());
        let Some(bytes) = bytes.ok().filter(|it| VALUE_BYTES.contains(it)) else {
            return Err(range.fault(format!(
                "{:?} is no range of sizes; write one like 1KB-4KB that ends at 16 bytes or more",
                range.key
            )));
        };
        sizes.push((bytes as usize, range.count(0..=1_000_000_000)? as u64));
    }

    sizes.retain(|(_, weight)| *weight > 0);
    if sizes.is_empty() {
        return Err(field.wrong("give at least one range a weight"));
    }
    Ok(sizes)
}
