//! Finds a claim by a path with dots, such as `realm_access.roles`.

use serde_json::Value;

/// For messages.
pub const ALLOWED: &str = "a claim's name, or a path with dots such as resource_access.my.app.roles, \
    without the brackets and wildcards of JSONPath";

/// Other brokers name claims by JSONPath, whose simple paths differ from ours only by this root.
pub(super) fn without_root(path: &str) -> &str {
    path.strip_prefix("$.").unwrap_or(path)
}

/// False for an expression of JSONPath that would never match.
#[must_use]
pub fn is_supported(path: &str) -> bool {
    let has_operator = path.contains(['[', '*']) || path.contains("..") || path == "$.";
    !(path.starts_with(['$', '[']) && has_operator)
}

/// `Null` if the claim is absent.
pub(super) fn find<'a>(claims: &'a Value, path: &str) -> &'a Value {
    descend(claims, without_root(path)).unwrap_or(&Value::Null)
}

/// Names may have dots themselves, as URLs and client ids do, so each dot is tried as the separator.
/// No value is visited twice.
fn descend<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.match_indices('.')
            .find_map(|(at, _)| descend(object.get(&path[..at])?, &path[at + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_finds_its_claim_whichever_dots_belong_to_names() {
        for separators in 0..16 {
            let mut claims = json!("found");
            let mut name = "é".to_owned();
            for (bit, part) in ["d", "c", "b", "a"].into_iter().enumerate() {
                if separators >> bit & 1 == 1 {
                    claims = json!({name: claims});
                    name = part.to_owned();
                } else {
                    name = format!("{part}.{name}");
                }
            }
            let claims = json!({"a": {"other": 1}, name: claims});

            assert_eq!(find(&claims, "a.b.c.d.é"), "found", "{claims}");
            assert_eq!(find(&claims, "$.a.b.c.d.é"), "found", "{claims}");
            assert!(find(&claims, "a.b.c.d.é.").is_null(), "{claims}");
        }
    }

    #[test]
    fn operators_of_jsonpath_are_not_supported() {
        for path in [
            "$.groups[*]",
            "$..roles",
            "$['a.b']",
            "[user].[name]",
            "$.a.*",
            "$.",
        ] {
            assert!(!is_supported(path), "{path}");
        }
        for path in [
            "",
            "$.groups",
            "cognito:groups",
            "https://bank.example/groups",
        ] {
            assert!(is_supported(path), "{path}");
        }
    }
}
