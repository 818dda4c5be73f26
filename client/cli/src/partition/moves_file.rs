//! The file of `partition move --from-file`: the JSON of `kafka-reassign-partitions`.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;

use super::plan::Place;
use crate::text_file;

/// Room for 100,000 partitions with long names.
const BYTES_MAX: u64 = 64 << 20;
const EXAMPLE: &str =
    r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2, 3]}]}"#;
/// The heading of the second plan that `kafka-reassign-partitions` generates.
const PROPOSAL: &str = "Proposed partition reassignment configuration";

/// Other members are ignored, as Kafka ignores them.
#[derive(Deserialize)]
#[serde(expecting = "an object with partitions")]
struct Plan {
    version: Option<i64>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with topic, partition and replicas")]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
}

pub(super) fn read(path: &Path) -> Result<Vec<Place>, String> {
    parse(&text_file::read(path, BYTES_MAX)?).map_err(|why| format!("{}: {why}", path.display()))
}

pub(crate) fn parse(text: &str) -> Result<Vec<Place>, String> {
    let plan: Plan = serde_json::from_str(text).map_err(|error| {
        if text.contains(PROPOSAL) {
            format!(
                "it has headings; keep only the JSON of one plan, such as that after {PROPOSAL:?}"
            )
        } else {
            format!("{error}; a reassignment looks like {EXAMPLE}")
        }
    })?;
    if let Some(version) = plan.version.filter(|it| *it != 1) {
        return Err(format!("\"version\" is {version}, but only 1 is known"));
    }
    let (mut places, mut named) = (Vec::new(), BTreeSet::new());
    for entry in plan.partitions {
        let name = format!("{}-{}", entry.topic, entry.partition);
        let mut directories = entry.log_dirs.iter().flatten();
        if let Some(directory) = directories.find(|it| *it != "any") {
            return Err(format!(
                "{name} has the log directory {directory:?}, but a node has only one; write \"any\""
            ));
        } else if entry.replicas.is_empty() {
            return Err(format!("{name} has no replicas; name at least one broker"));
        } else if BTreeSet::from_iter(&entry.replicas).len() < entry.replicas.len() {
            return Err(format!(
                "{name} has the replicas {:?}; name each broker once",
                entry.replicas
            ));
        } else if named.contains(&name) {
            return Err(format!("{name} is listed twice; remove one"));
        }
        named.insert(name);
        places.push(Place {
            topic: entry.topic,
            partition: entry.partition,
            brokers: entry.replicas,
        });
    }
    if places.is_empty() {
        return Err(format!(
            "\"partitions\" is empty; a reassignment looks like {EXAMPLE}"
        ));
    }
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED: &str = r#"{"version":1,"partitions":[
        {"topic":"b","partition":1,"replicas":[3,1],"log_dirs":["any","any"]},
        {"topic":"a","partition":0,"replicas":[2]}]}"#;

    #[test]
    fn a_plan_keeps_the_order_of_its_replicas() {
        let place = |topic: &str, partition, brokers: &[i32]| Place {
            topic: topic.to_owned(),
            partition,
            brokers: brokers.to_vec(),
        };
        let expected = vec![place("b", 1, &[3, 1]), place("a", 0, &[2])];
        assert_eq!(parse(GENERATED), Ok(expected.clone()));
        assert_eq!(
            parse(&GENERATED.replace("\"version\":1,", "")),
            Ok(expected)
        );
        assert_eq!(parse(EXAMPLE), Ok(vec![place("orders", 0, &[1, 2, 3])]));
    }

    #[test]
    fn a_wrong_plan_is_rejected_with_its_cause() {
        let changed = |from, to| GENERATED.replace(from, to);
        let both =
            format!("Current partition replica assignment\n{GENERATED}\n\n{PROPOSAL}\n{GENERATED}");
        for (text, why) in [
            (changed("\"version\":1", "\"version\":2"), "only 1"),
            (changed("[2]", "[]"), "a-0 has no replicas"),
            (changed("[3,1]", "[3,3]"), "each broker once"),
            (changed("[2]", "[\"2\"]"), "line 3"),
            (changed("\"any\"]", "\"/data\"]"), "\"/data\""),
            (
                changed("\"a\",\"partition\":0", "\"b\",\"partition\":1"),
                "b-1 is listed twice",
            ),
            (changed("replicas", "replica"), "missing field `replicas`"),
            (
                r#"{"topics": [{"topic": "a"}]}"#.to_owned(),
                "missing field `partitions`",
            ),
            (r#"{"partitions": []}"#.to_owned(), "is empty"),
            (both, "keep only the JSON of one plan"),
        ] {
            let error = parse(&text).expect_err(&text);
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
