//! Finds the schema of each record, and keeps the compiled ones.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::choice::{Choice, Framing, Place};
use crate::registry::{self, Get, Loaded};
use crate::schema::{Decoding, Schema, framed_id};
use crate::{BytesForm, SCHEMA_BYTES_MAX, SchemaError};

/// The cache is emptied at so many entries, or at [`SCHEMA_BYTES_MAX`] of their sources.
const CACHED_MAX: usize = 1024;

/// A key or value as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    pub json: String,
    pub format: &'static str,
    /// In the form of a [`Choice`].
    pub schema: String,
    /// The id in the record, if a file was taken for that schema without any proof.
    pub assumed_id: Option<i32>,
}

/// The schemas of one command.
#[derive(Default)]
pub struct Catalog {
    pub bytes: BytesForm,
    registry: Option<Get>,
    cache: BTreeMap<Place, Result<Rc<Loaded>, SchemaError>>,
    cached_bytes: usize,
    /// The registry's last failure, so that each record does not wait for a timeout.
    outage: Option<SchemaError>,
}

impl Catalog {
    /// Without a registry it reads only files.
    #[must_use]
    pub fn new(registry: Option<Get>) -> Catalog {
        Catalog {
            registry,
            ..Catalog::default()
        }
    }

    /// Forgets failures, and all schemas that can change.
    pub fn refresh(&mut self) {
        self.outage = None;
        self.cache
            .retain(|place, it| it.is_ok() && matches!(place, Place::Id(_)));
    }

    fn load(&self, place: &Place) -> Result<Loaded, SchemaError> {
        match (place, &self.registry, &self.outage) {
            (Place::File(path), ..) => Ok(Loaded {
                id: None,
                schema: Schema::read(path)?,
                bytes: 0,
            }),
            (_, None, _) => Err(
                "it is no .avsc, .proto, .desc or .json file, so it needs --schema-registry"
                    .to_owned()
                    .into(),
            ),
            (_, _, Some(outage)) => Err(outage.clone()),
            (Place::Id(id), Some(get), _) => Ok(Loaded {
                id: Some(*id),
                ..registry::load(get, &format!("schemas/ids/{id}"))?
            }),
            (Place::Subject(name, version), Some(get), _) => {
                registry::load(get, &registry::path_of(name, *version))
            }
        }
    }

    fn find(&mut self, place: &Place) -> Result<Rc<Loaded>, SchemaError> {
        if let Some(known) = self.cache.get(place) {
            return known.clone();
        }
        if self.cache.len() >= CACHED_MAX || self.cached_bytes > SCHEMA_BYTES_MAX {
            self.cache.clear();
            self.cached_bytes = 0;
        }
        let found = self.load(place).map(Rc::new).map_err(|error| match error {
            SchemaError::Invalid(why) => format!("schema {place}: {why}").into(),
            outage => self.outage.insert(outage).clone(),
        });
        self.cached_bytes += found.as_ref().map_or(0, |it| it.bytes);
        self.cache.insert(place.clone(), found.clone());
        found
    }

    /// Loads a schema, so that a wrong flag fails before the first record.
    pub fn check(&mut self, choice: &Choice) -> Result<(), SchemaError> {
        match (&self.find(&choice.place)?.schema, choice.message.as_deref()) {
            (Schema::Protobuf(it), name) => Ok(it.message(name).map(drop)?),
            (_, Some(name)) => Err(format!("only Protobuf has messages; remove #{name}").into()),
            (_, None) => Ok(()),
        }
    }

    fn decode_as(
        &mut self,
        bytes: &[u8],
        choice: &Choice,
        is_framed: bool,
    ) -> Result<Decoded, SchemaError> {
        let Choice { place, message, .. } = choice;
        let schema = &self.find(place)?.schema;
        let format = schema.format();
        let (json, message) = schema
            .decode(
                bytes,
                Decoding {
                    is_framed,
                    message: message.as_deref(),
                    bytes: self.bytes,
                },
            )
            .map_err(|why| format!("it does not fit schema {place} ({format}): {why}"))?;
        Ok(Decoded {
            json,
            format,
            assumed_id: None,
            schema: message.map_or_else(|| place.to_string(), |it| format!("{place}#{it}")),
        })
    }

    /// Decodes with the schema that the framing names, or else with the chosen one. `None` if there is
    /// neither.
    pub fn decode(
        &mut self,
        bytes: &[u8],
        choice: Option<&Choice>,
    ) -> Result<Option<Decoded>, SchemaError> {
        match (choice, framed_id(bytes)) {
            (Some(choice), Some(id)) if choice.framing != Framing::Absent => {
                self.decode_framed(bytes, choice, id).map(Some)
            }
            (Some(choice), _) => self.decode_as(bytes, choice, false).map(Some),
            (None, Some(id)) if self.registry.is_some() => {
                self.decode_as(bytes, &Place::Id(id).into(), true).map(Some)
            }
            (None, _) => Ok(None),
        }
    }

    fn decode_framed(
        &mut self,
        bytes: &[u8],
        choice: &Choice,
        id: i32,
    ) -> Result<Decoded, SchemaError> {
        if choice.framing == Framing::Id(id) {
            return self.decode_as(bytes, choice, true);
        }

        // Another version of an Avro schema may fit the bytes, and yet give them to other fields.
        let own = Choice {
            message: choice.message.clone(),
            ..Place::Id(id).into()
        };
        let framed = match self.find(&own.place) {
            Ok(_) => return self.decode_as(bytes, &own, true),
            Err(outage @ SchemaError::Unavailable(_)) => return Err(outage),
            Err(_) if choice.is_file() && choice.framing == Framing::Unstated => {
                self.decode_as(bytes, choice, true).map(|it| Decoded {
                    assumed_id: Some(id),
                    ..it
                })
            }
            Err(why) if self.registry.is_some() => Err(why),
            Err(_) => Err(format!("it names schema {id}, which needs --schema-registry").into()),
        };

        // Avro without framing can begin with a zero too.
        match (framed, self.decode_as(bytes, choice, false)) {
            (Ok(_), Ok(_)) => {
                let file = &choice.place;
                Err(
                    format!("it fits with and without framing; write {file}@{id} or {file}@none")
                        .into(),
                )
            }
            (Err(_), Ok(plain)) if choice.framing == Framing::Unstated => Ok(plain),
            (framed, _) => framed,
        }
    }

    /// As [`Catalog::decode`], for a key. One of eight bytes that does not decode is taken for a number.
    pub fn decode_key(
        &mut self,
        bytes: &[u8],
        choice: Option<&Choice>,
    ) -> Result<Option<Decoded>, SchemaError> {
        match self.decode(bytes, choice) {
            Err(SchemaError::Invalid(_)) if choice.is_none() && bytes.len() == size_of::<i64>() => {
                Ok(None)
            }
            other => other,
        }
    }

    /// Encodes one JSON value.
    pub fn encode(&mut self, json: &[u8], choice: &Choice) -> Result<Vec<u8>, SchemaError> {
        let Choice {
            place,
            framing,
            message,
        } = choice;
        let loaded = self.find(place)?;
        let id = match (*framing, loaded.id) {
            (Framing::Absent, _) => None,
            (Framing::Id(id), _) | (Framing::Unstated, Some(id)) => Some(id),
            (Framing::Unstated, None) => {
                return Err(format!(
                    "write {place}@ID with the schema's id in your registry, or \
                             {place}@none for no framing"
                )
                .into());
            }
        };
        let json = highwater_base::text::decode(json)
            .map_err(|_| "invalid UTF-8; save the input as UTF-8".to_owned())?;
        let encoded = loaded.schema.encode(json.trim(), id, message.as_deref());
        Ok(encoded.map_err(|why| format!("it does not fit schema {place}: {why}"))?)
    }
}
