//! The messages whose JSON is not an object of their fields.

use prost_reflect::{FieldDescriptor, MessageDescriptor};

/// The member with the encoded fields that the schema lacks.
pub(super) const UNKNOWN: &str = "@unknown";
pub(super) const TYPE_URL: &str = "@type";
pub(super) const NULL_VALUE: &str = "google.protobuf.NullValue";

#[derive(PartialEq, Eq)]
pub(super) enum Shape {
    Fields,
    /// The JSON of its only field.
    Wrapper(FieldDescriptor),
    /// Any JSON value, whose kind chooses the field.
    Dynamic,
    /// A string, which the library converts.
    Text,
    Any,
}

impl Shape {
    pub fn of(message: &MessageDescriptor) -> Shape {
        let wrapper = || message.get_field(1).filter(|_| message.fields().len() == 1);
        match message
            .full_name()
            .strip_prefix("google.protobuf.")
            .unwrap_or_default()
        {
            "Any" => Shape::Any,
            "Value" => Shape::Dynamic,
            "Timestamp" | "Duration" | "FieldMask" => Shape::Text,
            "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "FloatValue"
            | "DoubleValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => {
                wrapper().map_or(Shape::Fields, Shape::Wrapper)
            }
            _ => Shape::Fields,
        }
    }
}

/// The message that the URL of an `Any` names, if the schema has it.
pub(super) fn named_by(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool()
        .get_message_by_name(url.rsplit_once('/')?.1)
}

/// Whether an `Any` has this message in its member `value`, instead of its fields beside the URL.
pub(super) fn is_boxed(message: &MessageDescriptor) -> bool {
    Shape::of(message) != Shape::Fields || message.full_name() == "google.protobuf.Empty"
}
