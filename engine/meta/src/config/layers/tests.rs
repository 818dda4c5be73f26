use super::*;

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

fn refused(variables: &[(String, String)], sets: &[(String, String)]) -> String {
    let loaded = NodeConfig::load(None, variables.iter().cloned(), sets);
    loaded.expect_err("refused").to_string()
}

#[test]
fn errors_name_key_value_origin_and_what_is_allowed() {
    let number = refused(&[pair("HIGHWATER_NUM_PARTITIONS", "six")], &[]);
    assert_eq!(
        number,
        "num_partitions is \"six\"; allowed is a whole number, in digits \
         (from the environment variable HIGHWATER_NUM_PARTITIONS)"
    );
    let range = refused(&[pair("HIGHWATER_NUM_PARTITIONS", "0")], &[]);
    assert!(range.ends_with("(from the environment variable HIGHWATER_NUM_PARTITIONS)"));
    let choice = refused(&[], &[pair("log_format", "jsn")]);
    assert_eq!(
        choice,
        "log_format is \"jsn\"; allowed is \"auto\", \"human\", \"json\" (from the command line)"
    );
    let flag = refused(&[], &[pair("steering", "yes")]);
    assert!(
        flag.contains("steering is \"yes\"; allowed is true or false"),
        "{flag}"
    );
    let key = refused(&[], &[pair("num_partition", "1")]);
    assert!(key.contains("did you mean num_partitions?"), "{key}");
    let topic = refused(&[], &[pair("topic.retention.msec", "1")]);
    assert!(topic.contains("did you mean retention.ms?"), "{topic}");
    let level = refused(&[], &[pair("log_level", "inof")]);
    assert!(level.contains("log_level is \"inof\""), "{level}");
    for error in [number, range, choice, flag, key, topic, level] {
        let leaks = ["i32", "usize", "expected", "struct", "figment", "serde"];
        assert!(!leaks.iter().any(|word| error.contains(word)), "{error}");
    }
}

#[test]
fn each_key_of_a_broker_knows_where_its_value_was_written() {
    let variables = [pair("HIGHWATER_GROUP_MEMBERS_MAX", "7")];
    let sets = [
        pair("topic.retention.ms", "1000"),
        pair("num.partitions", "2"),
    ];
    let config = NodeConfig::load(None, variables, &sets).expect("valid");
    for (name, word) in [
        ("group.max.size", "environment"),
        ("log.retention.ms", "command line"),
        ("retention.ms", "command line"),
        ("num.partitions", "command line"),
        ("listeners", "default"),
    ] {
        assert_eq!(origin_word(&config.origins, name), word, "{name}");
    }
    let without = [
        "delete.topic.enable",
        highwater_wire::NODE_MODE,
        highwater_wire::SCRUB_REQUESTED,
    ];
    for key in broker::KEYS.iter() {
        // No file sets the bounds of group settings.
        let bounds = &crate::config::group_bounds::KEYS;
        if bounds.iter().any(|it| it.name == key.name) {
            continue;
        }
        if without.contains(&key.name) || matches!(key.setting, broker::Setting::Throttle) {
            continue;
        }
        let ours = kafka_names::counterpart(key.name);
        let ours = ours.unwrap_or_else(|| key.name.replace('.', "_"));
        assert_eq!(key_of(&ours, &Value::Null), Some(ours), "{}", key.name);
    }
}

#[test]
fn a_file_may_be_written_as_people_write_it() {
    let path = PathBuf::from("/etc/highwater.toml");
    let load = |text: &str| {
        let file = ConfigFile {
            path: path.clone(),
            text: text.to_owned(),
        };
        NodeConfig::load(Some(&file), [], &[])
    };
    let text = "num.partitions = 6\n[topic]\nretention.ms = 1000\n\"segment.bytes\" = 1048576\n";
    let config = load(text).expect("valid");
    let topic = config.topic_defaults().expect("valid");
    assert_eq!((config.num_partitions, topic.retention_ms), (6, 1000));
    let from = Some(&Origin::File(path.clone()));
    assert_eq!(config.origins.get("num_partitions"), from);
    assert_eq!(config.origins.get("topic.retention.ms"), from);
    assert_eq!(config.origins.get("cores"), None);
    let error = load("[topic]\nretention.ms = \"soon\"\n")
        .expect_err("refused")
        .to_string();
    let file = format!("(from {})", path.display());
    assert!(error.contains("soon") && error.ends_with(&file), "{error}");
    let error = load("cores = = 1\n").expect_err("refused").to_string();
    assert!(
        error.contains(&path.display().to_string()) && error.contains("line 1"),
        "{error}"
    );
}

fn load_file(text: &str) -> Result<NodeConfig, String> {
    let file = ConfigFile {
        path: PathBuf::from("node.toml"),
        text: text.to_owned(),
    };
    NodeConfig::load(Some(&file), [], &[]).map_err(|error| error.to_string())
}

#[test]
fn a_line_appended_to_the_template_wins_with_a_warning() {
    assert_eq!(load_file(DEFAULTS_TOML).expect("valid").warnings, [""; 0]);
    let lines = DEFAULTS_TOML.lines();
    let first = lines
        .clone()
        .position(|line| line.starts_with("\"retention.ms\""));
    let lines = [first.expect("in the template") + 1, lines.count() + 1];
    for appended in ["retention.ms = -1", "log.retention.ms = -1"] {
        let config = load_file(&format!("{DEFAULTS_TOML}{appended}\n")).expect("valid");
        assert_eq!(config.topic_defaults().expect("valid").retention_ms, -1);
        assert_eq!(config.warnings.len(), 1);
        for line in lines {
            assert!(
                config.warnings[0].contains(&format!("line {line})")),
                "{:?}",
                config.warnings
            );
        }
    }
    let error =
        load_file(&format!("{DEFAULTS_TOML}\"retention.ms\" = -1\n")).expect_err("rejected");
    let both = format!("lines {} and {}", lines[0], lines[1]);
    assert!(error.contains(&both), "{error}");
    let error = load_file(&format!("{DEFAULTS_TOML}cores = 1\n")).expect_err("rejected");
    assert!(error.contains("put it above [topic]"), "{error}");
}

#[test]
fn the_last_spelling_wins_in_any_order() {
    let spellings = [
        [
            "num_partitions",
            "num.partitions",
            "num-partitions",
            "\"num.partitions\"",
        ],
        [
            "log.retention.ms",
            "topic.retention.ms",
            "topic.\"retention.ms\"",
            "\"log.retention.ms\"",
        ],
    ];
    for seed in 0..100 {
        let mut prng = highwater_base::prng::Prng::new(seed);
        let mut left: Vec<usize> = (0..8).collect();
        let (mut text, mut last) = (String::new(), [0; 2]);
        for value in 1..=8 {
            let chosen = left.remove(prng.below(left.len() as u64) as usize);
            text += &format!("{} = {value}\n", spellings[chosen / 4][chosen % 4]);
            last[chosen / 4] = value;
        }
        let config = load_file(&text).expect("valid");
        let retention_ms = config.topic_defaults().expect("valid").retention_ms;
        assert_eq!([config.num_partitions.into(), retention_ms], last, "{text}");
        assert_eq!(config.warnings.len(), 6, "{text}");
    }
}

#[test]
fn a_command_line_warns_of_two_spellings_and_not_of_an_override() {
    let load = |sets: &[(String, String)]| NodeConfig::load(None, [], sets).expect("valid");
    let config = load(&[pair("node_id", "2"), pair("broker.id", "3")]);
    assert_eq!((config.node_id, config.warnings.len()), (3, 1));
    let config = load(&[pair("node_id", "2"), pair("node_id", "3")]);
    assert_eq!((config.node_id, config.warnings.len()), (3, 0));
}

#[test]
fn kafka_broker_keys_are_accepted_or_the_error_names_ours() {
    let text = "log.retention.ms = 5\nlog.dirs = 'x'\nbroker.id = 7\nmin.insync.replicas = 2\n\
                default.replication.factor = 2\nbroker.rack = 'a'\n";
    let config = load_file(text).expect("valid");
    let topic = config.topic_defaults().expect("valid");
    assert_eq!((topic.retention_ms, topic.min_insync()), (5, 2));
    assert_eq!((config.node_id, config.default_replication_factor), (7, 2));
    assert_eq!((config.data_dir.to_str(), &*config.rack), (Some("x"), "a"));
    for (name, value, ours) in [
        ("log.retention.hours", "2", "log.retention.ms = 7200000"),
        ("log.retention.minutes", "-1", "log.retention.ms = -1"),
        ("log.dirs", "/a,/b", "data_dir"),
        ("listeners", "PLAINTEXT://:9092", "listen = "),
        (
            "advertised.listeners",
            "PLAINTEXT://a:9092",
            "advertised = ",
        ),
        (
            "offsets.topic.replication.factor",
            "3",
            "default_replication_factor",
        ),
        ("controller.quorum.voters", "1@a:9093", "seeds"),
        ("retention.ms", "1", "topic.retention.ms"),
    ] {
        let error = refused(&[], &[pair(name, value)]);
        assert!(error.starts_with(name) && error.contains(ours), "{error}");
    }
    let config = NodeConfig::load(None, [pair("HIGHWATER_LOG_RETENTION_MS", "1")], &[]);
    let config = config.expect("valid");
    assert_eq!(config.topic["retention.ms"], "604800000");
    assert!(config.warnings[0].ends_with("HIGHWATER_TOPIC_RETENTION_MS"));
}

#[test]
fn a_server_properties_is_rejected_as_what_it_is() {
    for text in [
        "process.roles=broker,controller\nnode.id=1\n",
        "# Kafka\nbroker.id=0\nlog.dirs=/tmp/kafka-logs\n",
    ] {
        let error = load_file(text).expect_err("rejected");
        assert!(error.contains("Kafka server.properties"), "{error}");
    }
    for text in [
        "data_dir = /tmp/x\nbroker.id = 1\n",
        "[topic]\nretention.ms = 1h\n",
    ] {
        let error = load_file(text).expect_err("rejected");
        assert!(!error.contains("properties"), "{error}");
    }
}

#[test]
fn a_file_is_utf8_or_has_a_byte_order_mark() {
    let decode = |bytes: &[u8]| ConfigFile::decode(PathBuf::from("node.toml"), bytes);
    let marked = "\u{feff}cores = 3\r\n";
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [marked.as_bytes(), &utf16] {
        let file = decode(bytes).expect("it has a mark");
        assert_eq!(load_file(&file.text).expect("valid").cores, 3);
    }

    for (bytes, line) in [(&utf16[2..], 1), (b"cores = 1\n# caf\xe9\n", 2)] {
        let error = decode(bytes).expect_err("rejected").to_string();
        assert!(
            error.contains(&format!("node.toml: line {line} ")),
            "{error}"
        );
    }
}

#[test]
fn what_copying_and_pasting_leaves_is_named() {
    for (text, cause) in [
        (
            "# a node\rcores = 1\r",
            "line 1 ends with a carriage return",
        ),
        (
            "```toml\ncores = 1\n```\n",
            "line 1 is a Markdown code fence",
        ),
        ("cores = 1\nnode_id =\u{a0}2\n", "line 2 has a non-breaking"),
        (
            "rack = \u{201c}a\u{201d}\n",
            "line 1 has typographic quotes",
        ),
        ("rack = 2026-01-01\n", "no key takes a date"),
    ] {
        let error = load_file(text).expect_err("rejected");
        assert!(error.contains(cause), "{error}");
    }
    assert!(load_file("\n").expect("valid").warnings[0].contains("is empty"));
}
