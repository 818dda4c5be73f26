mod applications;
mod every_key;

use highwater_base::prng::Prng;

use super::*;
use crate::Codec;
use crate::group::assignor::Assignor;
use crate::producer::Acks;
use crate::security::{Sasl, Secret};

const JAVA: &str = r#"bootstrap.servers=SASL_PLAINTEXT://a:1
security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="app" password="a\\\\tb";
sasl.kerberos.service.name=kafka
ssl.protocol=TLSv1.3
client.dns.lookup=use_all_dns_ips
key.deserializer=org.apache.kafka.common.serialization.StringDeserializer
retries=2147483647
acks=1
compression.type=ZSTD
fetch.max.wait.ms=2000
isolation.level=READ_COMMITTED
group.id=billing
enable.auto.commit=FALSE
partition.assignment.strategy=org.apache.kafka.clients.consumer.RoundRobinAssignor, com.acme.Ours
"#;
const LIBRDKAFKA: &str = r"metadata.broker.list=SASL_PLAINTEXT://a:1
security.protocol=sasl_plaintext
sasl.mechanisms=PLAIN
sasl.username=app
sasl.password=a\tb
check.crcs=true
topic.request.required.acks=1
compression.codec=zstd
message.timeout.ms=0
max.in.flight=1000000
linger.ms=0.5
fetch.wait.max.ms=2000
isolation.level=read_committed
group.id=billing
enable.auto.commit=false
partition.assignment.strategy=roundrobin
";
const SPRING: &str = r#"server.port=8080
security.basic.enabled=false
spring.application.name=billing
spring.kafka.bootstrap-servers=SASL_PLAINTEXT://a:1
spring.kafka.security.protocol=SASL_PLAINTEXT
spring.kafka.properties.sasl.mechanism=PLAIN
spring.kafka.properties[sasl.jaas.config]=Module required username='app' password='a\\\\tb';
spring.kafka.producer.acks=1
spring.kafka.producer.compression-type=zstd
spring.kafka.consumer.key-deserializer=org.apache.kafka.common.serialization.StringDeserializer
spring.kafka.consumer.fetch-max-wait=2s
spring.kafka.consumer.isolation-level=read-committed
spring.kafka.consumer.group-id=${spring.application.name}
spring.kafka.consumer.enable-auto-commit=false
spring.kafka.consumer.properties.partition.assignment.strategy=roundrobin
spring.kafka.listener.ack-mode=manual
"#;

fn file(text: impl AsRef<[u8]>, role: Role) -> Source {
    Source::parse("f", text.as_ref(), role).expect("it is valid")
}

fn apply(sources: &[Source], role: Role) -> Result<Config, String> {
    Config::new(role)
        .apply(sources)
        .map_err(|error| error.to_string())
}

fn read(text: &str, role: Role) -> Result<Config, String> {
    apply(&[file(text, role)], role)
}

fn pair(key: &str, value: &str) -> Source {
    Source::pairs([(key.to_owned(), value.to_owned())])
}

#[test]
fn the_files_of_all_dialects_give_the_same_settings() {
    for text in [JAVA, LIBRDKAFKA, SPRING] {
        let producer = read(text, Role::Producer).expect(text).producer;
        assert_eq!((producer.acks, producer.codec), (Acks::Leader, Codec::Zstd));
        let config = read(text, Role::Consumer).expect(text);
        assert_eq!(config.bootstrap_servers, "SASL_PLAINTEXT://a:1");
        assert_eq!(config.consumer.max_wait_ms, 2000);
        assert_eq!(config.consumer.isolation, crate::Isolation::ReadCommitted);
        assert_eq!(config.group.group, "billing");
        assert_eq!(config.group.assignors, [Assignor::RoundRobin]);
        assert_eq!(config.commit_interval_ms, None);
        assert_eq!(config.warnings, [""; 0]);
        for security in [
            config.security,
            Security::from_properties(text).expect(text),
        ] {
            let Some(Sasl::Plain { user, password }) = security.sasl else {
                panic!("{text}")
            };
            assert_eq!((&user[..], password), ("app", Secret::new(r"a\tb")));
        }
    }
}

#[test]
fn values_beyond_this_client_are_brought_into_its_range() {
    let producer = read(LIBRDKAFKA, Role::Producer).unwrap().producer;
    assert_eq!(producer.delivery_timeout_ms, i32::MAX as u64);
    assert_eq!(
        (
            producer.in_flight_per_partition_max,
            producer.linger.as_millis()
        ),
        (5, 1)
    );
}

#[test]
fn every_encoding_gives_the_same_value() {
    let utf16 = Vec::from_iter(
        "\u{feff}client.id=bär\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes),
    );
    for bytes in [
        &b"#\rclient.id=b\\u00e4r\r"[..],
        "\u{feff}client.id=bär".as_bytes(),
        &utf16,
    ] {
        assert_eq!(file(bytes, Role::Admin).get("client.id"), Some("bär"));
    }
}

#[test]
fn latin_1_is_rejected_with_its_line() {
    let error = Source::parse("f", b"#\rclient.id=b\xe4r\r", Role::Admin).expect_err("not UTF-8");
    assert_eq!(
        error.to_string(),
        "f: line 2 is not valid text; save the file as UTF-8"
    );
}

#[test]
fn a_wrong_key_or_value_is_explained() {
    for (text, wanted) in [
        (
            "\nakcs=all",
            "f: line 2: there is no setting akcs; did you mean acks?",
        ),
        ("ISOLATION_LEVEL=x", "did you mean isolation.level?"),
        (
            "spring.kafka.producer.bach-size=1",
            "did you mean batch.size?",
        ),
        ("colour=red", "there is no setting colour; remove it"),
        (
            "linger.ms=-1",
            "linger.ms is \"-1\"; allowed are 0 to 2147483647",
        ),
        ("compression.type=brotli", "allowed are none, gzip"),
        ("max.in.flight=0", "allowed are 1 to"),
        ("partitioner.class=com.acme.Ours", "cannot run here"),
        ("partitioner.ignore.keys=true", "not supported"),
        (
            "security.protocol=SSL\nssl.crl.location=/a",
            "\"ssl.crl.location\" is not supported",
        ),
        (
            "security.protocol=SSL\nssl.enabled.protocols=TLSv1.1",
            "add TLSv1.2",
        ),
    ] {
        let error = read(text, Role::Producer).expect_err(text);
        assert!(error.contains(wanted), "{error}");
    }
    for (text, wanted) in [
        ("spring:\n  kafka:\n", "YAML"),
        (
            "config.providers=env\nclient.id=${env:HOST}",
            "line 2: client.id needs Java's",
        ),
    ] {
        let error = Source::parse("f", text.as_bytes(), Role::Admin).unwrap_err();
        assert!(error.to_string().contains(wanted), "{error}");
    }
}

#[test]
fn a_stray_line_is_not_quoted() {
    for secret in ["hunter", "MIIEvQIBADAN=="] {
        assert!(
            !read(secret, Role::Admin)
                .unwrap_err()
                .contains(&secret[..6])
        );
    }
}

#[test]
fn a_value_is_checked_only_where_it_counts() {
    let text = "partitioner.class=com.acme.Ours\nauto.offset.reset=none\nsession.timeout.ms=x";
    assert!(read(text, Role::Admin).is_ok());
    assert_eq!(
        read(text, Role::Consumer).unwrap().consumer.out_of_range,
        None
    );
    let member = apply(
        &[file(text, Role::Consumer), pair("group.id", "g")],
        Role::Consumer,
    );
    assert!(
        member
            .unwrap_err()
            .contains("auto.offset.reset is \"none\"")
    );
    let overridden = [file(text, Role::Producer), pair("partitioner.class", "")];
    assert!(apply(&overridden, Role::Producer).is_ok());
    assert!(apply(&[pair("acks", "2")], Role::Consumer).is_err());
}

#[test]
fn a_misspelt_security_key_is_never_just_a_warning() {
    let lenient = |text| {
        apply(
            &[file(text, Role::Admin).warning_of_unknown_keys()],
            Role::Admin,
        )
    };
    let warnings = lenient("acks=1\nisolation.levle=read_committed")
        .unwrap()
        .warnings;
    assert!(
        warnings[0].ends_with("did you mean isolation.level?"),
        "{warnings:?}"
    );
    for text in [
        "acks=1\nsecurty.protocol=SSL",
        "acks=1\nSECURITY_PROTOCOL=SSL",
        "acks=1\n\u{200b}security.protocol=SSL",
        "acks=1\nssl.unheard.of=1",
        "acks=1\nspring.application.name=a\nsecurity.protocl=SSL",
    ] {
        assert!(lenient(text).is_err(), "{text}");
    }
}

#[test]
fn credentials_of_two_sources_do_not_mix() {
    let over_java = |key, value| apply(&[file(JAVA, Role::Admin), pair(key, value)], Role::Admin);
    let error = over_java("security.protocol", "SASL_PLAINTEXT").unwrap_err();
    assert!(error.contains("sasl.mechanism is \"\""), "{error}");
    let sasl = over_java("sasl.mechanisms", "SCRAM-SHA-512")
        .unwrap()
        .security
        .sasl;
    assert_eq!(sasl.unwrap().mechanism(), "SCRAM-SHA-512");
}

#[test]
fn any_applied_key_with_a_stray_letter_is_suggested() {
    let mut random = Prng::new(1);
    for name in applied_keys().flatten() {
        let mut key = (*name).to_owned();
        key.insert(random.below(key.len() as u64) as usize, 'z');
        let error = read(&format!("{key}=1"), Role::Admin).expect_err(&key);
        assert!(error.ends_with(&format!("did you mean {name}?")), "{error}");
    }
}
