//! The fields of a request: those of its query for GET, and those of its JSON body otherwise.

use axum::extract::Query;
use axum::http::Method;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::{Failure, Outcome};

/// A JSON object. A missing field and `null` are the same.
pub(crate) struct Arguments(pub Value);

impl Arguments {
    /// `allowed` has the names of the fields, separated by spaces.
    pub fn of(head: &Parts, body: &[u8], allowed: &str) -> Outcome<Arguments> {
        let fields = match head.method {
            Method::GET => {
                let pairs = Query::<Vec<(String, String)>>::try_from_uri(&head.uri)
                    .map_err(|it| Failure::invalid(it.body_text()))?;
                pairs.0.into_iter().collect()
            }
            _ => serde_json::from_slice::<Value>(body)
                .map_err(|why| Failure::invalid(format!("the body is not JSON: {why}")))?,
        };
        let object = fields
            .as_object()
            .ok_or(Failure::invalid("the body must be a JSON object"))?;
        match object
            .keys()
            .find(|key| !allowed.split_whitespace().any(|it| it == *key))
        {
            Some(key) => Err(Failure::invalid(format!(
                "the field {key:?} is unknown; allowed are: {allowed}"
            ))),
            None => Ok(Arguments(fields)),
        }
    }

    pub fn get<T: DeserializeOwned>(&self, name: &str) -> Outcome<T> {
        T::deserialize(&self.0[name]).map_err(|why| {
            Failure::invalid(match self.0[name] {
                Value::Null => format!("{name} is missing"),
                _ => format!("{name}: {why}"),
            })
        })
    }

    /// All fields as one value.
    pub fn whole<T: DeserializeOwned>(&self) -> Outcome<T> {
        T::deserialize(&self.0).map_err(|why| Failure::invalid(why.to_string()))
    }

    pub fn or_default<T: DeserializeOwned + Default>(&self, name: &str) -> Outcome<T> {
        self.get(name).map(Option::unwrap_or_default)
    }

    pub fn text(&self, name: &str) -> Outcome<String> {
        self.get(name)
    }

    /// A number from 0 to `max`, or a text with one. Without a default the field is required.
    pub fn number(&self, name: &str, max: i64, default: Option<i64>) -> Outcome<i64> {
        let value = &self.0[name];
        let given = value
            .as_i64()
            .or_else(|| value.as_str()?.parse().ok())
            .filter(|it| (0..=max).contains(it));
        given
            .or(default.filter(|_| value.is_null()))
            .ok_or_else(|| {
                let value = match value.is_null() {
                    true => "missing".to_owned(),
                    false => value.to_string(),
                };
                Failure::invalid(format!(
                    "{name} is {value}; allowed is a whole number from 0 to {max}"
                ))
            })
    }

    pub fn int(&self, name: &str, default: Option<i64>) -> Outcome<i32> {
        self.number(name, i32::MAX.into(), default)
            .map(|it| it as i32)
    }

    /// The rows of one page.
    pub fn limit(&self) -> Outcome<usize> {
        Ok(self.number("limit", ROWS_MAX as i64, Some(ROWS_DEFAULT))? as usize)
    }

    /// The rows from `skip` on that fit a page, and how many there are in all.
    pub fn page<T>(&self, rows: impl Iterator<Item = T>) -> Outcome<(Vec<T>, usize)> {
        let (skip, mut total) = (self.int("skip", Some(0))? as usize, 0);
        let limit = self.limit()?;
        let page = rows
            .filter(|_| {
                total += 1;
                total > skip && total <= skip + limit
            })
            .collect();
        Ok((page, total))
    }

    /// Whether a name contains `search`, in any case.
    pub fn search(&self) -> Outcome<impl Fn(&str) -> bool> {
        Ok(containing(&self.or_default::<String>("search")?))
    }
}

/// Tests whether a name contains `search`, in any case.
pub(crate) fn containing(search: &str) -> impl Fn(&str) -> bool + use<> {
    let wanted = search.to_lowercase();
    move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
}

/// Rows of one page.
pub(crate) const ROWS_MAX: usize = 1000;
const ROWS_DEFAULT: i64 = 50;
