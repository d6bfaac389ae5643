//! Readers for the values in a request. They accept the ways in which clients write an absent
//! value: `null`, and an empty list or object in place of each other, as PHP writes them.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, Expected, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use super::data::Data;

/// Maximum number of recipients per request (the same as for SMTP), and of items in any other list.
/// The count is limited because a short item, once parsed, takes many times its JSON size in
/// memory.
pub(super) const MAX_ITEMS: usize = 10_000;

/// Any value, without the content of a list or an object.
#[derive(Debug)]
pub(super) enum Shallow {
    /// `null`, `[]` or `{}`.
    Absent,
    Flag(bool),
    Number(String),
    Text(String),
    Nested,
}

impl Shallow {
    /// Whether the value asks for nothing.
    pub(super) const fn is_empty(&self) -> bool {
        match self {
            Self::Absent | Self::Flag(false) => true,
            Self::Text(text) => text.is_empty(),
            Self::Flag(true) | Self::Number(_) | Self::Nested => false,
        }
    }

    pub(super) const fn as_text(&self) -> Option<&String> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    fn unexpected<E: Error>(&self, expected: &'static str) -> E {
        let found = match self {
            Self::Absent => Unexpected::Unit,
            Self::Flag(flag) => Unexpected::Bool(*flag),
            Self::Number(_) => Unexpected::Other("number"),
            Self::Text(text) => Unexpected::Str(text),
            Self::Nested => Unexpected::Other("list or object"),
        };
        E::invalid_type(found, &expected)
    }
}

impl<'de> Deserialize<'de> for Shallow {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShallowVisitor)
    }
}

struct ShallowVisitor;

impl<'de> Visitor<'de> for ShallowVisitor {
    type Value = Shallow;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<Shallow, E> {
        Ok(Shallow::Absent)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Shallow, E> {
        Ok(Shallow::Flag(flag))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Shallow, E> {
        Ok(Shallow::Number(number.to_string()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Shallow, E> {
        Ok(Shallow::Number(number.to_string()))
    }

    /// `Display` would write all the digits of `1e300`.
    fn visit_f64<E: Error>(self, number: f64) -> Result<Shallow, E> {
        Ok(Shallow::Number(format!("{number:?}")))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Shallow, E> {
        Ok(Shallow::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Shallow, A::Error> {
        match items.next_element::<IgnoredAny>()? {
            Some(_) => IgnoredAny.visit_seq(items).map(|_| Shallow::Nested),
            None => Ok(Shallow::Absent),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Shallow, A::Error> {
        match map.next_entry::<IgnoredAny, IgnoredAny>()? {
            Some(_) => IgnoredAny.visit_map(map).map(|_| Shallow::Nested),
            None => Ok(Shallow::Absent),
        }
    }
}

/// Reads a string, or a number as its digits.
pub(super) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match Shallow::deserialize(deserializer)? {
        Shallow::Absent | Shallow::Flag(false) => Ok(None),
        Shallow::Text(text) | Shallow::Number(text) => Ok(Some(text)),
        other @ (Shallow::Flag(true) | Shallow::Nested) => Err(other.unexpected("a string")),
    }
}

pub(super) fn text_or_empty<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<String, D::Error> {
    text(deserializer).map(Option::unwrap_or_default)
}

/// Reads a Boolean, also in the forms that settings from the environment have.
pub(super) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    let value = Shallow::deserialize(deserializer)?;
    match &value {
        Shallow::Absent => Ok(None),
        Shallow::Flag(flag) => Ok(Some(*flag)),
        Shallow::Text(text) | Shallow::Number(text) => match text.as_str() {
            "" => Ok(None),
            "0" | "false" => Ok(Some(false)),
            "1" | "true" => Ok(Some(true)),
            _ => Err(value.unexpected("a boolean")),
        },
        Shallow::Nested => Err(value.unexpected("a boolean")),
    }
}

pub(super) fn flag_or_false<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    flag(deserializer).map(Option::unwrap_or_default)
}

/// Fails unless the list that stands in place of an object is empty.
pub(super) fn expect_empty<'de, A: SeqAccess<'de>>(
    mut items: A,
    expected: &dyn Expected,
) -> Result<(), A::Error> {
    match items.next_element::<IgnoredAny>()? {
        Some(_) => Err(A::Error::invalid_type(Unexpected::Seq, expected)),
        None => Ok(()),
    }
}

/// Reads substitution data or metadata.
pub(super) fn data<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Data>, D::Error> {
    deserializer.deserialize_any(OptionalDataVisitor)
}

struct OptionalDataVisitor;

impl<'de> Visitor<'de> for OptionalDataVisitor {
    type Value = Option<Data>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        expect_empty(items, &self).map(|()| Some(Data::default()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        Data::deserialize(MapAccessDeserializer::new(map)).map(Some)
    }
}

pub(super) fn list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    deserializer.deserialize_any(BoundedListVisitor(PhantomData))
}

/// A visitor for a list that stops parsing when the list gets too long.
struct BoundedListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MAX_ITEMS}")
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<T>, E> {
        Ok(Vec::new())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<T>, A::Error> {
        match map.next_key::<String>()?.as_deref() {
            None => Ok(Vec::new()),
            Some("list_id") => Err(A::Error::custom("recipients.list_id is not supported")),
            Some(_) => Err(A::Error::invalid_type(Unexpected::Map, &self)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            if list.len() == MAX_ITEMS {
                return Err(A::Error::invalid_length(MAX_ITEMS + 1, &self));
            }
            list.push(item);
        }
        Ok(list)
    }
}

/// Reads header fields by name.
pub(super) fn fields<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    deserializer.deserialize_any(BoundedMapVisitor)
}

/// A visitor for an object with arbitrary keys that stops parsing when there are too many.
struct BoundedMapVisitor;

impl<'de> Visitor<'de> for BoundedMapVisitor {
    type Value = BTreeMap<String, String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with at most {MAX_ITEMS} names")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(BTreeMap::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        expect_empty(items, &self).map(|()| BTreeMap::new())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = map.next_entry::<String, Shallow>()? {
            if fields.len() == MAX_ITEMS {
                return Err(A::Error::invalid_length(MAX_ITEMS + 1, &self));
            }
            let text = match value {
                Shallow::Absent => continue,
                Shallow::Flag(flag) => flag.to_string(),
                Shallow::Text(text) | Shallow::Number(text) => text,
                Shallow::Nested => return Err(value.unexpected("a string")),
            };
            fields.insert(name, text);
        }
        Ok(fields)
    }
}
