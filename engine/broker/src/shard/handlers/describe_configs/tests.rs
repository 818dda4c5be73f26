//! Which resources and keys a request selects.

use highwater_wire::describe_configs::DescribeConfigsResponse;

use super::*;

fn requested<'a>(name: &'a str, keys: Option<&'a [&'a str]>) -> DescribeConfigsResource<'a> {
    DescribeConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name,
        configuration_keys: keys.map(Array::from),
    }
}

fn kept(keys: &Keys<'_>) -> Vec<String> {
    let entry = |key: &'static topic::ConfigKey| Entry {
        name: key.name.to_string(),
        value: Some(key.default.to_string()),
        source: SOURCE_DEFAULT,
        kind: key.kind,
        documentation: key.documentation,
        read_only: false,
        synonyms: Vec::new(),
    };
    let mut resource = Resource::described(topic::KEYS.iter().map(entry).collect());
    resource.keep(keys);
    resource
        .entries
        .into_iter()
        .map(|entry| entry.name)
        .collect()
}

#[test]
fn a_resource_named_often_is_described_once() {
    let requested = distinct(
        [
            requested("a", Some(&["segment.ms"])),
            requested("b", None),
            requested("a", Some(&["no.such.key", "retention.ms", "segment.ms"])),
            requested("b", Some(&["retention.ms"])),
        ]
        .into_iter(),
    );
    let names: Vec<&str> = requested.iter().map(|requested| requested.name).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(kept(&requested[0].keys), ["retention.ms", "segment.ms"]);
    assert_eq!(kept(&requested[1].keys).len(), topic::KEYS.len());
}

#[test]
fn a_refusal_that_quotes_a_long_name_fits_its_answer() {
    let name = "x".repeat(32_767);
    let refused = Resource::refused(ErrorCode::InvalidRequest, format!("no broker {name}"));
    let result = DescribeConfigsResult {
        error_message: refused.message.as_deref(),
        resource_name: &name,
        ..Default::default()
    };
    let results = [result];
    let response = DescribeConfigsResponse {
        results: Array::from(&results),
        ..Default::default()
    };
    for version in 1..=4 {
        response.encode(version, &mut Vec::new()).expect("fits");
    }
}

#[test]
fn an_empty_list_of_keys_means_all_keys() {
    let requested = distinct([requested("a", Some(&[]))].into_iter());
    assert_eq!(kept(&requested[0].keys).len(), topic::KEYS.len());
}
