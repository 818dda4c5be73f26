//! The mapping to JSON, the limits and the cache. `tests/command_line` has real serializers.

mod exact;

use std::cell::Cell;
use std::rc::Rc;

use highwater_base::prng::Prng;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::Any;
use serde_json::json;

use crate::fuzzing::{check, samples};
use crate::schema::{Decoding, References, Schema};
use crate::{Catalog, SchemaError};

fn parsed(kind: &str, text: &str) -> Schema {
    Schema::parse(kind, text, &References::Listed(Vec::new())).unwrap()
}

fn framed(message: Option<&str>) -> Decoding<'_> {
    Decoding {
        is_framed: true,
        message,
        ..Decoding::default()
    }
}

fn through(schema: &Schema, json: &str) -> Result<String, String> {
    Ok(schema
        .decode(&schema.encode(json, Some(1), None)?, framed(None))?
        .0)
}

#[test]
fn an_avro_schema_may_have_comments() {
    let text = r#"/* Lizenz für **alle** */
        {"type": "record", "name": "Link", // The only field:
         "fields": [{"name": "to", "type": "string", "default": "http://a/*b*/#c"}]} // End"#;
    let link = through(&parsed("AVRO", text), "{}");
    assert_eq!(link.as_deref(), Ok(r#"{"to":"http://a/*b*/#c"}"#));

    for wrong in [r#"/* "long""#, r#"/ "long""#, r#""long" /"#] {
        let parsed = Schema::parse("AVRO", wrong, &References::Listed(Vec::new()));
        assert!(parsed.is_err(), "{wrong}");
    }
}

#[test]
fn samples_return_unchanged_and_edited_ones_are_rejected_or_stable() {
    let mut catalog = Catalog::default();
    let mut random = Prng::new(1);
    for (choice, json) in samples() {
        let record = catalog.encode(json.as_bytes(), &choice).unwrap();
        assert_eq!(
            catalog
                .decode(&record, Some(&choice))
                .unwrap()
                .unwrap()
                .json,
            json
        );
        for sample in [&record, json.as_bytes()] {
            let accepted = (0..500).filter(|_| {
                let mut edited = sample.to_vec();
                edited[random.below(sample.len() as u64) as usize] ^= 1 << random.below(8);
                check(&mut catalog, &choice, &edited)
            });
            assert!((1..500).contains(&accepted.count()), "{choice:?}");
        }
    }
}

#[test]
fn a_record_of_another_message_is_stable() {
    let [_, (quote, _), _] = samples();
    let envelope = b"\0\0\0\0\x07\0\x40\0";
    assert!(check(&mut Catalog::default(), &quote, envelope));
}

#[test]
fn no_prefix_of_an_avro_record_decodes() {
    let mut catalog = Catalog::default();
    let [(choice, json), ..] = samples();
    let record = catalog.encode(json.as_bytes(), &choice).unwrap();
    assert!((0..record.len()).all(|end| catalog.decode(&record[..end], Some(&choice)).is_err()));
}

#[test]
fn logical_types_are_readable_and_lose_nothing() {
    for (base, logical, input, expected) in [
        ("int", "date", json!(-1), Some(json!("1969-12-31"))),
        ("int", "date", json!(i32::MAX), Some(json!(i32::MAX))),
        ("int", "time-millis", json!(1), Some(json!("00:00:00.001"))),
        ("int", "time-millis", json!("00:00:00.0001"), None),
        (
            "long",
            "timestamp-millis",
            json!("9999-12-31T23:59:59Z"),
            Some(json!("9999-12-31T23:59:59Z")),
        ),
        (
            "long",
            "timestamp-nanos",
            json!("2026-01-01T01:00+01"),
            Some(json!("2026-01-01T00:00:00Z")),
        ),
        ("long", "timestamp-millis", json!("2026-01-01T01:00"), None),
        (
            "long",
            "local-timestamp-micros",
            json!(1),
            Some(json!("1970-01-01T00:00:00.000001")),
        ),
        ("fixed", "decimal", json!(-1.5), Some(json!("-1.50"))),
        ("bytes", "decimal", json!(0), Some(json!("0.00"))),
        ("bytes", "decimal", json!("1.005"), None),
        ("bytes", "decimal", json!(100), None),
        ("bytes", "big-decimal", json!("1e999999999"), None),
        (
            "fixed",
            "duration",
            json!([1, 2, 3]),
            Some(json!({"months": 1, "days": 2, "milliseconds": 3})),
        ),
        (
            "float",
            "unknown",
            json!("-Infinity"),
            Some(json!("-Infinity")),
        ),
        ("float", "unknown", json!(1e300), None),
    ] {
        let mut schema = json!({"name": "F", "size": 12, "precision": 4, "scale": 2});
        schema["type"] = base.into();
        schema["logicalType"] = logical.into();
        let found = through(&parsed("AVRO", &schema.to_string()), &input.to_string());
        assert_eq!(
            found.ok().map(|it| it.parse().unwrap()),
            expected,
            "{logical} {input}"
        );
    }
}

#[test]
fn defaults_fill_in_and_an_invalid_one_matters_only_if_it_is_used() {
    let schema = parsed(
        "AVRO",
        r#"{"type": "record", "name": "R", "fields": [
            {"name": "a", "type": "bytes", "default": "\u00ff"},
            {"name": "b", "type": ["null", "int"], "default": "null"}]}"#,
    );
    for json in [r#"{"b": 1}"#, r#"{"b": {"int": 1}}"#] {
        assert_eq!(through(&schema, json).unwrap(), r#"{"a":"/w==","b":1}"#);
    }
    assert_eq!(
        through(&schema, "{}").unwrap_err(),
        r#"b: "null" is not of type int"#
    );
    assert_eq!(
        through(&schema, r#"{"c": 1}"#).unwrap_err(),
        r#"R has no field "c""#
    );
}

#[test]
fn small_records_cannot_take_the_stack_or_the_memory() {
    let run = || {
        let list =
            r#"{"type": "record", "name": "L", "fields": [{"name": "n", "type": ["null", "L"]}]}"#;
        let list = parsed("AVRO", list);
        assert!(
            list.decode(&[&[2; 60][..], &[0]].concat(), Decoding::default())
                .is_ok()
        );
        assert!(
            list.decode(&[2; 100_000], Decoding::default())
                .unwrap_err()
                .contains("depth")
        );
        assert!(
            through(
                &list,
                &format!("{}null{}", r#"{"n":"#.repeat(5000), "}".repeat(5000))
            )
            .is_err()
        );
        let nulls = parsed("AVRO", r#"{"type": "array", "items": "null"}"#);
        assert!(
            nulls
                .decode(&[0xfe, 0xff, 0xff, 0x7f, 0], Decoding::default())
                .is_err()
        );
        let any = (0..1000).fold(Vec::new(), |value, _| {
            Any {
                type_url: "type.googleapis.com/google.protobuf.Any".into(),
                value,
            }
            .encode_to_vec()
        });
        let schema = parsed("PROTOBUF", "message M { optional M m = 1; }");
        assert!(
            schema
                .decode(
                    &any,
                    Decoding {
                        message: Some("google.protobuf.Any"),
                        ..Decoding::default()
                    }
                )
                .unwrap_err()
                .contains("levels deep")
        );
        assert!(
            schema
                .decode(
                    &(0..1000).fold(Vec::new(), |it, _| it
                        .encode_to_vec()
                        .into_iter()
                        .chain([16, 0])
                        .collect()),
                    Decoding::default()
                )
                .unwrap_err()
                .contains("recursion")
        );
    };
    // The stack of a main thread, on which the commands run.
    std::thread::Builder::new()
        .stack_size(8 << 20)
        .spawn(run)
        .unwrap()
        .join()
        .unwrap();
}

#[test]
fn implied_imports_and_custom_options_need_no_reference() {
    let names = include_str!("protobuf/implied.txt")
        .lines()
        .filter_map(|it| it.strip_prefix("== "));
    let imports = String::from_iter(names.map(|it| format!("import '{it}';")));
    let schema = parsed(
        "PROTOBUF",
        &format!(
            "syntax = 'proto3'; {imports}
            message M {{ google.type.Month m = 1 [(confluent.field_meta) = {{ doc: 'x' }}]; }}"
        ),
    );
    assert_eq!(through(&schema, r#"{"m": 5}"#).unwrap(), r#"{"m":"MAY"}"#);
}

#[test]
fn a_registry_is_asked_once_for_each_schema_and_once_in_an_outage() {
    let calls = Rc::new(Cell::new(0));
    let counted = Rc::clone(&calls);
    let mut catalog = Catalog::new(Some(Box::new(move |path| {
        counted.set(counted.get() + 1);
        match path {
            "schemas/ids/1" => Ok(br#"{"schema": "\"int\""}"#.into()),
            "schemas/ids/2" => Err(SchemaError::Invalid("unknown".into())),
            _ => Err(SchemaError::Unavailable("down".into())),
        }
    })));
    for id in [1, 2, 3, 4, 1, 2] {
        assert_eq!(catalog.decode(&[0, 0, 0, 0, id, 2], None).is_ok(), id == 1);
    }
    assert_eq!(
        catalog.decode_key(&(2_i64 << 24).to_be_bytes(), None),
        Ok(None)
    );
    assert_eq!(calls.get(), 3);
    catalog.refresh();
    assert!(catalog.decode(&[0, 0, 0, 0, 3], None).is_err());
    assert_eq!(calls.get(), 4);
}

#[test]
fn endless_references_are_rejected() {
    let count = Cell::new(0);
    let mut catalog = Catalog::new(Some(Box::new(move |_| {
        let name = count.replace(count.get() + 1).to_string();
        let reference = json!({"name": name, "subject": "s", "version": 1});
        Ok(json!({"schema": "", "references": [reference]})
            .to_string()
            .into())
    })));
    assert!(
        catalog
            .check(&"1".parse().unwrap())
            .unwrap_err()
            .to_string()
            .contains("256 references")
    );
}

#[test]
fn an_index_finds_its_message_whether_or_not_it_counts_maps() {
    let schema = parsed(
        "PROTOBUF",
        "message M { map<string, int32> m = 1; message N {} }",
    );
    assert_eq!(
        through(&schema, r#"{"m": {"x": 3}}"#).unwrap(),
        r#"{"m":{"x":3}}"#
    );
    for index in [0, 2] {
        assert_eq!(
            schema
                .decode(&[0, 0, 0, 0, 1, 4, 0, index], framed(None))
                .unwrap()
                .1
                .unwrap(),
            "M.N"
        );
    }
}
