//! A value is kept exactly, or rejected with its field.

use highwater_base::prng::Prng;
use serde_json::json;

use super::{framed, parsed, through};
use crate::schema::{Decoding, Schema};
use crate::values::exact_float;
use crate::{BytesForm, Catalog, Choice};

fn avro(kind: &str) -> Schema {
    let fields = format!(r#"[{{"name": "x", "type": {kind}}}]"#);
    parsed(
        "AVRO",
        &format!(r#"{{"type": "record", "name": "R", "fields": {fields}}}"#),
    )
}

fn protobuf(kind: &str) -> Schema {
    let imports = ["any", "struct", "timestamp", "wrappers"]
        .map(|it| format!("import 'google/protobuf/{it}.proto';"));
    let kind = kind.replace('.', "google.protobuf.");
    parsed(
        "PROTOBUF",
        &format!(
            "syntax = 'proto3'; {} message M {{ {kind} x = 1; }}",
            imports.concat()
        ),
    )
}

/// `None` stands for a rejection.
fn check(schema: &Schema, input: &str, expected: Option<&str>) {
    match (through(schema, &format!(r#"{{"x":{input}}}"#)), expected) {
        (Ok(found), Some(expected)) => assert_eq!(found, format!(r#"{{"x":{expected}}}"#)),
        (Err(why), None) => assert!(why.starts_with("x: "), "{why}"),
        (found, _) => panic!("{input} gives {found:?}"),
    }
}

#[test]
fn every_float_returns_from_the_forms_in_which_programs_print_it() {
    let mut random = Prng::new(1);
    for bits in (0..10_000).map(|_| random.next_u64()) {
        let (wide, narrow) = (f64::from_bits(bits), f32::from_bits(bits as u32));
        if wide.is_finite() && narrow.is_finite() {
            for text in [
                json!(wide).to_string(),
                format!("{wide:e}"),
                format!("{wide:.16e}"),
            ] {
                assert_eq!(exact_float(&text), Some(wide), "{text}");
            }
            for text in [
                json!(narrow).to_string(),
                format!("{narrow:e}"),
                format!("{narrow:.16e}"),
            ] {
                assert_eq!(exact_float(&text), Some(narrow), "{text}");
            }
        }
    }
}

#[test]
fn a_number_that_would_lose_digits_is_rejected() {
    for (kind, input, expected) in [
        ("float", "0.1", Some("0.1")),
        ("float", "1234567.89", None),
        ("float", "1234567.88", None),
        ("float", "16777217", None),
        ("float", "1e-50", None),
        ("double", "-0.0", Some("-0.0")),
        ("double", "9007199254740993", None),
    ] {
        check(&avro(&format!("{kind:?}")), input, expected);
        check(&protobuf(kind), input, expected);
    }
}

#[test]
fn avro_takes_the_branch_that_holds_the_value() {
    let (uuid, upper) = (
        r#"{"type": "string", "logicalType": "uuid"}"#,
        r#""0A0B0C0D-0000-0000-0000-00000000002A""#,
    );
    for (kind, input, expected) in [
        (
            r#"["long", "float", "double"]"#,
            "1234567.89",
            Some(r#"{"double":1234567.89}"#),
        ),
        (
            r#"["double", "long"]"#,
            "9007199254740993",
            Some(r#"{"long":9007199254740993}"#),
        ),
        (
            r#"["double", "long"]"#,
            "1700000000123456800",
            Some(r#"{"long":1700000000123456800}"#),
        ),
        (r#"["float", "double"]"#, "5", Some(r#"{"double":5.0}"#)),
        (
            r#"["bytes", "string"]"#,
            r#""AAPL""#,
            Some(r#"{"string":"AAPL"}"#),
        ),
        (
            r#"["double", "string"]"#,
            r#""NaN""#,
            Some(r#"{"string":"NaN"}"#),
        ),
        (r#"["int", "float"]"#, "1234567.89", None),
        (
            r#"{"type": "map", "values": "int"}"#,
            r#"{"a": 1, "a": 2}"#,
            None,
        ),
        (
            r#"{"type": "long", "logicalType": "local-timestamp-millis"}"#,
            r#""2026-01-01T01:00+01""#,
            None,
        ),
        (
            r#"{"type": "bytes", "logicalType": "big-decimal"}"#,
            r#""12e3""#,
            Some(r#""12e3""#),
        ),
        (uuid, upper, Some(upper)),
        (uuid, r#""none""#, None),
    ] {
        check(&avro(kind), input, expected);
    }
}

#[test]
fn protobuf_keeps_what_its_library_would_change() {
    for (kind, kept) in [
        (".DoubleValue", r#""NaN""#),
        (".Value", r#"{"a":[null,-0.0,255.02834747652201]}"#),
        (".Timestamp", r#"{"seconds":"1767225600000","nanos":0}"#),
        (
            ".Any",
            r#"{"@type":"example.com/shop.Paid","@unknown":"CAE="}"#,
        ),
        (".Any", "{}"),
        ("M", r#"{"@unknown":"EgRYTllT"}"#),
        ("map<bool, float>", r#"{"false":-0.0}"#),
    ] {
        check(&protobuf(kind), kept, Some(kept));
    }
    check(
        &protobuf("int64"),
        "9007199254740993.0",
        Some(r#""9007199254740993""#),
    );

    for (kind, rejected) in [
        ("int32", "1.5"),
        ("uint32", "-1"),
        (".Timestamp", r#""2026-01-01T00:00:00.0000000001Z""#),
        ("map<int32, int32>", r#"{"1": 1, "01": 2}"#),
        ("M", r#"{"@unknown":"CgA="}"#),
    ] {
        check(&protobuf(kind), rejected, None);
    }
}

#[test]
fn bytes_are_shown_and_taken_as_hex() {
    let json = r#"{"x":"hex:00ff1a"}"#;
    for schema in [avro(r#""bytes""#), protobuf("bytes")] {
        let record = schema.encode(json, None, None).unwrap();
        assert!(record.ends_with(&[0, 0xff, 0x1a]));
        let how = Decoding {
            bytes: BytesForm::Hex,
            ..Decoding::default()
        };
        assert_eq!(schema.decode(&record, how).unwrap().0, json);
        check(&schema, r#""hex:0""#, None);
    }
}

#[test]
fn the_schemas_of_other_serializers_are_accepted() {
    let error = avro(
        r#"{"type": "error", "name": "Échec", "namespace": "db-prod.1", "fields": [
            {"name": "größe", "type": {"type": "enum", "name": "E", "symbols": ["É"]}, "default": "É"},
            {"name": "y", "type": "double", "default": 255.02834747652201}]}"#,
    );
    check(
        &error,
        "{}",
        Some(r#"{"größe":"É","y":255.02834747652201}"#),
    );

    let text =
        "syntax = 'proto3'; package google.protobuf; message StringValue { string value = 1; }";
    assert_eq!(
        through(&parsed("PROTOBUF", text), r#""key""#).unwrap(),
        r#""key""#
    );
}

#[test]
fn a_record_is_read_with_the_schema_that_it_names() {
    let mut catalog = Catalog::new(Some(Box::new(|path| {
        let names = if path == "schemas/ids/1" {
            ["bid", "ask"]
        } else {
            ["ask", "bid"]
        };
        let fields = names.map(|name| json!({"name": name, "type": "long"}));
        let schema = json!({"type": "record", "name": "Q", "fields": fields}).to_string();
        Ok(json!({"id": 2, "schema": schema}).to_string().into())
    })));
    for choice in [
        "quotes-value",
        "2",
        "samples/party.avsc",
        "samples/party.avsc@2",
    ] {
        let decoded = catalog.decode(&[0, 0, 0, 0, 1, 20, 22], choice.parse().ok().as_ref());
        assert_eq!(
            decoded.unwrap().unwrap().json,
            r#"{"bid":10,"ask":11}"#,
            "{choice}"
        );
    }

    let file: Choice = "samples/party.avsc@2".parse().unwrap();
    let error = Catalog::default()
        .decode(&[0, 0, 0, 0, 1, 0], Some(&file))
        .unwrap_err();
    assert!(error.to_string().contains("names schema 1"), "{error}");
}

#[test]
fn a_name_decides_only_where_the_framing_is_ambiguous() {
    let schema = parsed(
        "PROTOBUF",
        "message M { map<string, int32> m = 1; message A {} message B {} }",
    );
    let read = |index: u8, name| {
        Some(
            schema
                .decode(&[0, 0, 0, 0, 1, 4, 0, 2 * index], framed(name))
                .ok()?
                .1
                .unwrap(),
        )
    };
    assert_eq!(read(2, Some("M.A")).unwrap(), "M.B");
    assert_eq!(read(1, Some("M.B")).unwrap(), "M.B");
    assert_eq!(read(1, None), None);
}

#[test]
fn a_number_that_is_wider_than_its_field_is_not_truncated() {
    for (writer, reader, input, fits) in [
        ("int64", "int32", "-2147483648", true),
        ("int64", "int32", "2147483648", false),
        ("sint64", "sint32", "-2147483648", true),
        ("sint64", "sint32", "2147483648", false),
        ("int64", "uint32", "-1", false),
        ("int64", "bool", "2", false),
        ("repeated int64", "repeated int32", "[1,4294967297]", false),
        (".Int64Value", ".Int32Value", "4294967297", false),
    ] {
        let json = format!(r#"{{"x":{input}}}"#);
        let record = protobuf(writer).encode(&json, Some(1), None).unwrap();
        match protobuf(reader).decode(&record, framed(None)) {
            Ok((found, _)) => assert!(fits && found == json, "{found}"),
            Err(why) => assert!(!fits && why.starts_with("x: "), "{why}"),
        }
    }
}

#[test]
fn similar_names_stay_apart() {
    let text =
        "syntax = 'proto2'; message M { optional int32 foo_bar = 1; optional int32 fooBar = 2; }";
    let json = r#"{"foo_bar":1,"fooBar":2}"#;
    assert_eq!(through(&parsed("PROTOBUF", text), json).unwrap(), json);

    let distinct = parsed("PROTOBUF", &text.replace("fooBar", "foobar"));
    assert_eq!(
        through(&distinct, r#"{"fooBar":1}"#).unwrap(),
        r#"{"foo_bar":1}"#
    );

    let union = avro(
        r#"[{"type": "record", "name": "map", "fields": [{"name": "a", "type": "int"}]},
            {"type": "map", "values": "int"}]"#,
    );
    for json in [r#"{".map":{"a":1}}"#, r#"{"map":{"a":1}}"#] {
        check(&union, json, Some(json));
    }
}
