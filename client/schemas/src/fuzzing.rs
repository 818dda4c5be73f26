//! Properties that hold for any bytes of a record.

use crate::{Catalog, Choice};

/// A schema of each format in `samples`, with a valid value.
#[must_use]
pub fn samples() -> [(Choice, &'static str); 3] {
    [
        ("trade.avsc@7", include_str!("../samples/trade.record")),
        (
            "book.proto@7#Book.Quote",
            include_str!("../samples/book.record"),
        ),
        ("order.json@7", include_str!("../samples/order.record")),
    ]
    .map(|(name, json)| {
        (
            format!("{}/samples/{name}", env!("CARGO_MANIFEST_DIR"))
                .parse()
                .expect("it is valid"),
            json.trim(),
        )
    })
}

/// Takes the bytes as a record and as JSON. Returns whether either was accepted.
///
/// # Panics
/// If a record decodes to invalid JSON, or changes on its way back.
pub fn check(catalog: &mut Catalog, choice: &Choice, bytes: &[u8]) -> bool {
    let encoded = catalog.encode(bytes, choice);
    let Ok(Some(decoded)) = catalog.decode(encoded.as_deref().unwrap_or(bytes), Some(choice))
    else {
        return false;
    };
    assert!(
        serde_json::from_str::<serde::de::IgnoredAny>(&decoded.json).is_ok()
            && !decoded.json.contains('\n')
    );

    // The framing may name another Protobuf message than the choice does.
    let message = decoded.schema.rsplit_once('#').map(|it| it.1.to_owned());
    let choice = &Choice {
        message,
        ..choice.clone()
    };

    // Encoding is stricter: it checks the precision of decimals, and JSON Schema.
    if let Ok(again) = catalog.encode(decoded.json.as_bytes(), choice) {
        let again = catalog
            .decode(&again, Some(choice))
            .ok()
            .flatten()
            .expect("it was encoded");
        let [first, second] =
            [decoded, again].map(|it| serde_json::from_str::<serde_json::Value>(&it.json).ok());
        assert_eq!(first, second);
    }
    true
}
