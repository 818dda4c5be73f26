//! Spring Boot's `spring.kafka.*` keys, translated to those of Kafka's clients.
//!
//! As in Spring, a key of the client's own section (`spring.kafka.consumer.`) overrides a common one, and
//! within a section a key below `properties` overrides a named one.

use super::{Entry, Role};
use crate::file::SETTINGS_BYTES_MAX;

const SECTIONS: [(&str, Role); 3] = [
    ("admin.", Role::Admin),
    ("consumer.", Role::Consumer),
    ("producer.", Role::Producer),
];
/// Spring's names that are not Kafka's with dashes for the dots.
const RENAMED: [(&str, &str); 15] = [
    ("auto.commit.interval", "auto.commit.interval.ms"),
    ("fetch.max.wait", "fetch.max.wait.ms"),
    ("fetch.min.size", "fetch.min.bytes"),
    ("heartbeat.interval", "heartbeat.interval.ms"),
    ("max.poll.interval", "max.poll.interval.ms"),
    ("transaction.id.prefix", "transactional.id"),
    (
        "ssl.key.store.certificate.chain",
        "ssl.keystore.certificate.chain",
    ),
    ("ssl.key.store.key", "ssl.keystore.key"),
    ("ssl.key.store.location", "ssl.keystore.location"),
    ("ssl.key.store.password", "ssl.keystore.password"),
    ("ssl.key.store.type", "ssl.keystore.type"),
    (
        "ssl.trust.store.certificates",
        "ssl.truststore.certificates",
    ),
    ("ssl.trust.store.location", "ssl.truststore.location"),
    ("ssl.trust.store.password", "ssl.truststore.password"),
    ("ssl.trust.store.type", "ssl.truststore.type"),
];
/// Prefixes of the keys that configure Spring itself.
const OF_FRAMEWORK: [&str; 10] = [
    "listener.",
    "template.",
    "streams.",
    "retry.topic.",
    "jaas.",
    "auto.create",
    "close.timeout",
    "fail.fast",
    "modify.topic.configs",
    "operation.timeout",
];
/// Prefixes of the keys that change which settings count, and what to do about them.
const UNSUPPORTED: [(&str, &str); 3] = [
    (
        "spring.config.activate.",
        "pass a file with the settings of one Spring profile",
    ),
    (
        "spring.profiles=",
        "pass a file with the settings of one Spring profile",
    ),
    (
        "spring.cloud.stream.kafka.binder.brokers",
        "use spring.kafka.bootstrap-servers",
    ),
];
const DURATION_UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];
const SIZE_UNITS: [(&str, u64); 4] = [("b", 1), ("kb", 1 << 10), ("mb", 1 << 20), ("gb", 1 << 30)];
/// Ends placeholders that refer to each other.
const PLACEHOLDERS_MAX: usize = 32;

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A setting below `spring.kafka.`.
struct Setting<'a> {
    /// `None` for a common one.
    section: Option<Role>,
    /// It is below `properties`, so Spring passes it on unchanged.
    is_raw: bool,
    key: String,
    written: &'a Entry,
}

/// Spring reads `groupId`, `group-id` and `group_id` alike.
fn dotted(name: &str) -> String {
    let mut dotted = String::new();
    for character in name.chars() {
        match character {
            '-' | '_' => dotted.push('.'),
            'A'..='Z' => dotted.extend(['.', character.to_ascii_lowercase()]),
            _ => dotted.push(character),
        }
    }
    dotted
}

fn setting_of(written: &Entry) -> Option<Setting<'_>> {
    let name = written.key.strip_prefix("spring.kafka.")?;
    let (section, name) = SECTIONS
        .iter()
        .find_map(|(prefix, role)| Some((Some(*role), name.strip_prefix(prefix)?)))
        .unwrap_or((None, name));
    let raw = name
        .strip_prefix("properties")
        .filter(|it| it.starts_with(['.', '[']));
    let key = match raw {
        Some(key) => key.trim_matches(['.', '[', ']']).to_owned(),
        None => {
            let key = dotted(name);
            if OF_FRAMEWORK.iter().any(|it| key.starts_with(it)) {
                return None;
            }
            let renamed = RENAMED.iter().find(|(spring, _)| *spring == key);
            renamed.map_or(key, |(_, kafka)| (*kafka).to_owned())
        }
    };
    // Spring's serializers have keys of their own among Kafka's.
    (!key.starts_with("spring.")).then_some(Setting {
        section,
        is_raw: raw.is_some(),
        key,
        written,
    })
}

/// Replaces each `${NAME}` and `${NAME:DEFAULT}` from the environment or the file.
fn resolve(value: &str, file: &[Entry], environment: Environment<'_>) -> Result<String, String> {
    let mut value = value.to_owned();
    for _ in 0..PLACEHOLDERS_MAX {
        let innermost = value
            .rfind("${")
            .and_then(|at| Some(at..at + value[at..].find('}')? + 1));
        let Some(range) = innermost else {
            return Ok(value);
        };
        let inside = &value[range.start + 2..range.end - 1];
        let (name, default) = inside
            .split_once(':')
            .map_or((inside, None), |(name, it)| (name, Some(it)));
        let replacement = environment(name)
            .or_else(|| environment(&name.replace(['.', '-'], "_").to_ascii_uppercase()))
            .or_else(|| Some(file.iter().rfind(|it| it.key == name)?.value.clone()))
            .or_else(|| default.map(String::from))
            .ok_or_else(|| format!("needs {name:?}; set it in the environment or in the file"))?;
        value.replace_range(range, &replacement);
        if value.len() as u64 > SETTINGS_BYTES_MAX {
            break;
        }
    }
    Err("has too many placeholders; do they refer to each other?".into())
}

/// Converts durations, sizes and resources. Any other value is left to the check of its key.
fn convert(key: &str, value: String) -> Result<String, String> {
    let units: &[(&str, u64)] = match key.rsplit('.').next() {
        Some("ms") => &DURATION_UNITS,
        Some("size" | "bytes" | "memory") => &SIZE_UNITS,
        Some("location") if value.starts_with("classpath:") => {
            return Err("is on the class path; name the file as file:PATH".into());
        }
        Some("location") => return Ok(value.trim_start_matches("file:").to_owned()),
        _ => return Ok(value),
    };
    let lower = value.to_ascii_lowercase();
    let number = units.iter().find_map(|(unit, factor)| {
        lower
            .strip_suffix(unit)?
            .trim()
            .parse::<u64>()
            .ok()?
            .checked_mul(*factor)
    });
    Ok(number.map_or(value, |it| it.to_string()))
}

/// The settings that count for `role`, weakest first.
fn select(mut settings: Vec<Setting<'_>>, role: Role) -> Vec<Setting<'_>> {
    let is_own = |it: &Setting<'_>| it.section.is_none_or(|section| section == role);
    let mut servers = settings
        .iter()
        .filter(|it| it.key.starts_with("bootstrap.servers"));
    // An application that only consumes may name its cluster in that section alone.
    let borrowed = if servers.clone().any(is_own) {
        None
    } else {
        servers.next().and_then(|it| it.section)
    };
    let connects =
        |key: &str| key.starts_with("bootstrap.") || crate::security::Security::owns(key);
    settings.retain(|it| is_own(it) || it.section == borrowed && connects(&it.key));
    settings.sort_by_key(|it| (it.section == Some(role), it.section.is_some(), it.is_raw));
    settings
}

pub(super) fn translate(
    file: &[Entry],
    role: Role,
    environment: Environment<'_>,
) -> Result<Vec<Entry>, String> {
    for entry in file {
        let start = format!("{}=", entry.key);
        if let Some((_, remedy)) = UNSUPPORTED.iter().find(|(it, _)| start.starts_with(it)) {
            return Err(entry.locate(&format!("{:?} is not supported; {remedy}", entry.key)));
        }
    }
    let (mut entries, mut bytes) = (Vec::<Entry>::new(), 0);
    for Setting {
        key,
        is_raw,
        written,
        ..
    } in select(file.iter().filter_map(setting_of).collect(), role)
    {
        let value = resolve(&written.value, file, environment)
            .and_then(|value| {
                if is_raw {
                    Ok(value)
                } else {
                    convert(&key, value)
                }
            })
            .map_err(|why| written.locate(&format!("{:?} {why}", written.key)))?;
        bytes += value.len() as u64;
        if bytes > SETTINGS_BYTES_MAX {
            return Err(written.locate("the values are larger than 1 MiB; check the placeholders"));
        }
        // A list may have a line for each element: `bootstrap-servers[1]`.
        let (key, index) = key.split_once('[').unwrap_or((&key, "0]"));
        match entries
            .last_mut()
            .filter(|last| last.key == key && index != "0]")
        {
            Some(list) => list.value.extend([",", &value]),
            None => entries.push(Entry {
                line: written.line,
                key: key.to_owned(),
                value,
            }),
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::syntax;

    /// Each `@` stands for `spring.kafka.`.
    fn translated(text: &str, role: Role) -> Result<String, String> {
        let file = syntax::entries(&text.replace('@', "spring.kafka."))?;
        let environment = |name: &str| (name == "KAFKA_HOST").then(|| "h".to_owned());
        let entries = translate(&file, role, &environment)?;
        Ok(Vec::from_iter(entries.iter().map(|it| format!("{}={}", it.key, it.value))).join(" "))
    }

    #[test]
    fn the_own_section_comes_after_the_common_keys() {
        let text = "@consumer.properties[client.id]=d\n@consumer.clientId=c\n@properties.client.id=b\n\
                    @client-id=a\n@producer.client-id=p\n@listener.type=batch\nserver.port=1\n\
                    @properties.spring.json.trusted.packages=*";
        let read = |role| translated(text, role).unwrap().replace("client.id=", "");
        assert_eq!(read(Role::Consumer), "a b c d");
        assert_eq!(read(Role::Producer), "a b p");
        assert_eq!(read(Role::Admin), "a b");
    }

    #[test]
    fn values_are_converted_as_spring_does() {
        for (text, wanted) in [
            ("@consumer.fetch-max-wait=2s", "fetch.max.wait.ms=2000"),
            ("@consumer.fetch-min-size=16KB", "fetch.min.bytes=16384"),
            (
                "@ssl.trust-store-location=file:/ca.pem",
                "ssl.truststore.location=/ca.pem",
            ),
            (
                "@bootstrap-servers[0]=a\n@bootstrap-servers[1]=b",
                "bootstrap.servers=a,b",
            ),
            (
                "@client-id=${kafka.host}:${port}-${X:${Y:a:1}}\nport=2",
                "client.id=h:2-a:1",
            ),
        ] {
            assert_eq!(translated(text, Role::Consumer).as_deref(), Ok(wanted));
        }
    }

    #[test]
    fn a_role_without_a_cluster_connects_as_the_section_that_has_one() {
        let text =
            "@consumer.bootstrap-servers=a\n@consumer.security.protocol=SSL\n@consumer.client-id=c";
        let wanted = "bootstrap.servers=a security.protocol=SSL";
        assert_eq!(translated(text, Role::Admin).as_deref(), Ok(wanted));
    }

    #[test]
    fn what_only_spring_can_resolve_is_rejected() {
        for (text, words) in [
            ("@client-id=${NAME}", "needs \"NAME\""),
            ("@client-id=${a}\na=${a}${a}", "too many placeholders"),
            ("@ssl.trust-store-location=classpath:ca.pem", "file:PATH"),
            (
                "spring.config.activate.on-profile=prod",
                "one Spring profile",
            ),
        ] {
            let error = translated(text, Role::Admin).expect_err(text);
            assert!(
                error.starts_with("line 1: ") && error.contains(words),
                "{error}"
            );
        }
    }
}
