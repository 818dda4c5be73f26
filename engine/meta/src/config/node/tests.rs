use super::*;

fn set(key: &str, value: &str) -> (String, String) {
    (key.to_string(), value.to_string())
}

fn load(
    environment: &[(String, String)],
    sets: &[(String, String)],
) -> Result<NodeConfig, ConfigError> {
    NodeConfig::load(None, environment.iter().cloned(), sets)
}

#[test]
fn the_template_is_complete_and_valid() {
    let config = load(&[], &[]).expect("defaults are valid");
    assert_eq!(config.num_partitions, 1);
    assert_eq!(
        config.topic_defaults().expect("valid").max_message_bytes,
        1_048_588
    );
}

#[test]
fn pairs_win_and_kafka_spelling_is_understood() {
    let sets = [
        set("num.partitions", "6"),
        set("steering", "false"),
        set("topic.retention.ms", "1000"),
        set("listen", "127.0.0.1:0"),
        set("data_dir", "2026"),
    ];
    let config = load(&[], &sets).expect("valid");
    assert_eq!((config.num_partitions, config.steering), (6, false));
    assert_eq!(config.data_dir, PathBuf::from("2026"));
    assert_eq!(config.topic_defaults().expect("valid").retention_ms, 1000);
}

#[test]
fn the_cluster_id_is_optional_and_validated() {
    assert_eq!(load(&[], &[]).expect("valid").cluster_id(), None);
    let id = ClusterId([7; 16]);
    let config = load(&[set("HIGHWATER_CLUSTER_ID", &id.to_string())], &[]);
    assert_eq!(config.expect("valid").cluster_id(), Some(id));
    let error = load(&[], &[set("cluster_id", "production")]).expect_err("rejected");
    assert!(error.to_string().contains("22 characters"), "{error}");
}

#[test]
fn wrong_values_name_key_value_and_range() {
    let error = load(&[], &[set("num_partitions", "0")]).expect_err("refused");
    assert!(
        error
            .to_string()
            .contains("num_partitions is 0; allowed is 1 or more")
    );
    for barriers in ["0", "17"] {
        let error = load(&[], &[set("barriers_in_flight_max", barriers)]);
        let error = error.expect_err("refused").to_string();
        assert!(error.contains("allowed is 1 to 16"), "{error}");
    }
    let error = load(&[], &[set("ops_listen", "nowhere")]).expect_err("refused");
    assert!(error.to_string().contains("ops_listen is \"nowhere\""));
    let off = load(&[], &[set("ops_listen", "")]).expect("valid");
    assert_eq!(off.ops_listen, "");
    for (key, value) in [
        ("receive_buffers_mb", "199"),
        ("frame_receive_timeout_ms", "999"),
        ("connection_requests_max", "0"),
        ("cold_reads_in_flight_max", "0"),
        ("cold_read_ahead_bytes", "4096"),
        ("cold_read_share_percent", "0"),
        ("scrub_mb_per_second", "10001"),
        ("scrub_interval_hours", "87601"),
        ("log_retention_check_interval_ms", "0"),
    ] {
        let error = load(&[], &[set(key, value)]).expect_err("refused");
        assert!(
            error
                .to_string()
                .contains(&format!("{key} is {value}; allowed is"))
        );
    }
    let error = load(&[], &[set("no_such_key", "0")]).expect_err("refused");
    assert!(error.to_string().contains("no_such_key"), "{error}");
    let error = load(&[], &[set("topic.cleanup.policy", "squeeze")]);
    assert!(error.expect_err("refused").to_string().contains("squeeze"));
}

#[test]
fn variables_are_keys_and_yield_to_pairs() {
    let environment = [
        set("HIGHWATER_NUM_PARTITIONS", "3"),
        set("HIGHWATER_IDLE", "spin"),
        set("HIGHWATER_TOPIC_RETENTION_MS", "5000"),
        set("PATH", "/bin"),
    ];
    let config = load(&environment, &[set("num_partitions", "6")]).expect("valid");
    assert_eq!((config.num_partitions, config.idle), (6, IdlePolicy::Spin));
    assert_eq!(config.topic_defaults().expect("valid").retention_ms, 5000);
    assert!(config.unknown_variables.is_empty());
    let error = load(&[set("HIGHWATER_NUM_PARTITIONS", "0")], &[]).expect_err("refused");
    assert!(error.to_string().contains("num_partitions is 0"));
}

#[test]
fn strangers_variables_are_reported_and_do_not_stop_the_node() {
    let environment = [
        set("HIGHWATER_PORT", "tcp://10.0.0.1:9092"),
        set("HIGHWATER_TOPIC_NO_SUCH_KEY", "1"),
        set("HIGHWATER_BOOTSTRAP_SERVER", "127.0.0.1:9092"),
    ];
    let config = load(&environment, &[]).expect("valid");
    let unknown = ["HIGHWATER_PORT", "HIGHWATER_TOPIC_NO_SUCH_KEY"];
    assert_eq!(config.unknown_variables, unknown);
}
