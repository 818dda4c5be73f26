//! The values of settings. Letter case does not matter. An error says which values are allowed.

use std::time::Duration;

use super::Config;
use super::dialect::Dialect;
use crate::calls::OffsetSpec;
use crate::driver::GroupProtocol;
use crate::group::assignor::Assignor;
use crate::partitioner::Partitioner;
use crate::producer::Acks;
use crate::{Codec, Isolation};

pub(crate) const COMMIT_INTERVAL_MS: u64 = 1_000;
pub(super) const RESETS_ALLOWED: &str = "allowed are earliest, latest, and outside a group none";
pub(super) const ACKS: [(&str, Acks); 4] = [
    ("0", Acks::None),
    ("1", Acks::Leader),
    ("all", Acks::All),
    ("-1", Acks::All),
];
pub(super) const CODECS: [(&str, Codec); 5] = [
    ("none", Codec::None),
    ("gzip", Codec::Gzip),
    ("snappy", Codec::Snappy),
    ("lz4", Codec::Lz4),
    ("zstd", Codec::Zstd),
];

pub(super) type Applied = Result<(), String>;

pub(super) fn set<T>(place: &mut T, value: T) -> Applied {
    *place = value;
    Ok(())
}

pub(super) fn named<T: Clone>(text: &str, values: &[(&str, T)]) -> Result<T, String> {
    let found = values
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, value)| value.clone()).ok_or_else(|| {
        let names: Vec<&str> = values.iter().map(|(name, _)| *name).collect();
        format!("allowed are {}", names.join(", "))
    })
}

pub(super) fn truth(text: &str) -> Result<bool, String> {
    match &*text.to_ascii_lowercase() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err("allowed are true, false".into()),
    }
}

/// Java has some of these as `long`. A larger value than `i32::MAX` counts as that.
pub(super) fn number<T: TryFrom<i32>>(text: &str, least: i32) -> Result<T, String> {
    let number = text.parse::<i64>().ok().filter(|it| *it >= least.into());
    number
        .and_then(|it| T::try_from(i32::try_from(it).unwrap_or(i32::MAX)).ok())
        .ok_or_else(|| format!("allowed are {least} to {}", i32::MAX))
}

pub(super) fn optional(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Rejects a setting that is in use.
pub(super) fn unsupported(is_used: bool) -> Applied {
    if is_used {
        return Err("that is not supported; remove the setting".into());
    }
    Ok(())
}

/// The value of `isolation.level`.
///
/// # Errors
/// The text is none; the message lists the values.
pub fn isolation_named(text: &str) -> Result<Isolation, String> {
    let levels = [
        ("read_committed", Isolation::ReadCommitted),
        ("read_uncommitted", Isolation::ReadUncommitted),
    ];
    named(&text.replace('-', "_"), &levels)
}

/// The value of `group.protocol`.
///
/// # Errors
/// The text is none; the message lists the values.
pub fn protocol_named(text: &str) -> Result<GroupProtocol, String> {
    let protocols = [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer { assignor: None }),
    ];
    named(text, &protocols)
}

/// librdkafka takes fractions of a millisecond.
pub(super) fn linger(config: &mut Config, text: &str) -> Applied {
    let fraction = text.parse::<f64>().ok().filter(|it| *it >= 0.0);
    let whole = fraction.map_or(text.to_owned(), |it| it.round().to_string());
    set(
        &mut config.producer.linger,
        Duration::from_millis(number(&whole, 0)?),
    )
}

/// To librdkafka, 0 means no limit.
pub(super) fn delivery_timeout(config: &mut Config, text: &str) -> Applied {
    config.producer.delivery_timeout_ms = match number(text, 0)? {
        0 => i32::MAX as u64,
        timeout_ms => timeout_ms,
    };
    Ok(())
}

pub(super) fn offset_reset(config: &mut Config, text: &str) -> Applied {
    config.consumer.out_of_range = match &*text.to_ascii_lowercase() {
        "earliest" | "beginning" | "smallest" => Some(OffsetSpec::Beginning),
        "latest" | "end" | "largest" => Some(OffsetSpec::End),
        "none" | "error" if config.group.group.is_empty() => None,
        _ => return Err(RESETS_ALLOWED.into()),
    };
    config.start = config.consumer.out_of_range.unwrap_or(OffsetSpec::End);
    Ok(())
}

fn class_name(text: &str) -> &str {
    text.rsplit('.').next().unwrap_or(text).trim()
}

pub(super) fn partitioner_class(config: &mut Config, text: &str) -> Applied {
    match class_name(text) {
        "" => Ok(()),
        "DefaultPartitioner" => set(&mut config.producer.partitioner, Partitioner::Murmur2),
        _ => Err(
            "a Java class cannot run here; give it an empty value to hash keys as Java does".into(),
        ),
    }
}

/// Leaves out the assignors that this client lacks, because members need only one in common.
pub(super) fn assignors(config: &mut Config, text: &str) -> Applied {
    let assignor = |name| match &*class_name(name).to_ascii_lowercase() {
        "rangeassignor" => Some(Assignor::Range),
        "roundrobinassignor" => Some(Assignor::RoundRobin),
        "cooperativestickyassignor" => Some(Assignor::CooperativeSticky),
        name => Assignor::from_name(name),
    };
    let known: Vec<Assignor> = text.split(',').filter_map(assignor).collect();
    if known.is_empty() {
        return Err(
            "allowed are range, roundrobin, cooperative-sticky, or Java's classes for them".into(),
        );
    }
    set(&mut config.group.assignors, known)
}

/// A producer sends this timeout to the broker. Java's clients also wait so long for any response, for
/// which librdkafka has `socket.timeout.ms`.
pub(super) fn request_timeout(config: &mut Config, text: &str) -> Applied {
    config.producer.request_timeout_ms = number(text, 1)?;
    if config.dialect == Dialect::Java {
        config.request_timeout_ms = config.producer.request_timeout_ms;
    }
    Ok(())
}

pub(super) fn metadata_age(config: &mut Config, text: &str) -> Applied {
    config.metadata_age_ms_max = number(text, 1)?;
    set(
        &mut config.group.metadata_interval_ms,
        config.metadata_age_ms_max,
    )
}

/// To librdkafka, -1 and 0 mean that metadata is renewed only after an error.
pub(super) fn refresh_interval(config: &mut Config, text: &str) -> Applied {
    match number::<i32>(text, -1)? {
        ..=0 => metadata_age(config, &i32::MAX.to_string()),
        _ => metadata_age(config, text),
    }
}

/// With `acks=all` a producer always is idempotent, and without it none is.
pub(super) fn idempotence(config: &mut Config, text: &str) -> Applied {
    if truth(text)? {
        config.producer.acks = Acks::All;
    }
    Ok(())
}

pub(super) fn buffer_kbytes(config: &mut Config, text: &str) -> Applied {
    let bytes = number::<usize>(text, 1)?.saturating_mul(1024);
    set(&mut config.producer.buffer_bytes_max, bytes)
}

/// The setting is an upper limit, and this client never has more than five.
pub(super) fn in_flight(config: &mut Config, text: &str) -> Applied {
    let count = number::<usize>(text, 1)?.min(5);
    set(&mut config.producer.in_flight_per_partition_max, count)
}

pub(super) fn partitioner(config: &mut Config, text: &str) -> Applied {
    let parsed = text.to_ascii_lowercase().parse::<Partitioner>();
    set(
        &mut config.producer.partitioner,
        parsed.map_err(|error| error.to_string())?,
    )
}

pub(super) fn auto_commit(config: &mut Config, text: &str) -> Applied {
    let interval_ms = config.commit_interval_ms.unwrap_or(COMMIT_INTERVAL_MS);
    set(
        &mut config.commit_interval_ms,
        truth(text)?.then_some(interval_ms),
    )
}

/// To librdkafka, 0 means no automatic commits.
pub(super) fn commit_interval(config: &mut Config, text: &str) -> Applied {
    let interval_ms = Some(number(text, 0)?);
    let interval_ms = interval_ms.filter(|ms| *ms > 0 || config.dialect == Dialect::Java);
    config.commit_interval_ms = config.commit_interval_ms.and(interval_ms);
    Ok(())
}

/// With `false`, only offsets that the application names may be committed, which here takes `commit`.
pub(super) fn offset_store(config: &mut Config, text: &str) -> Applied {
    if !truth(text)? {
        config.commit_interval_ms = None;
    }
    Ok(())
}
