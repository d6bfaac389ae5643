//! The JSON forms of values that several routes use.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

/// A time in RFC 3339 format. Responses use UTC.
#[derive(Clone, Copy, ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub(crate) struct Time(pub(crate) u64);

impl Time {
    /// Converts a time of the admin service, in which 0 means none.
    pub(crate) fn if_set(millis: u64) -> Option<Self> {
        (millis > 0).then_some(Self(millis))
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let time = jiff::Timestamp::from_millisecond(self.0.try_into().unwrap_or(i64::MAX));
        serializer.collect_str(&format_args!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX)))
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let time = String::deserialize(deserializer)?.parse::<jiff::Timestamp>().ok();
        let millis = time.and_then(|time| time.as_millisecond().try_into().ok());
        let text = "expected an RFC 3339 time after 1970, such as 2030-01-31T12:00:00Z";
        millis.and_then(Self::if_set).ok_or_else(|| D::Error::custom(text))
    }
}

// The services take an empty text for an absent one. A client's unset variable would then widen a
// filter or select the global suppression list.
/// A string that is not empty.
#[derive(ToSchema)]
#[schema(min_length = 1)]
pub(crate) struct Text(pub(crate) String);

impl Text {
    /// The form that the services take.
    pub(crate) fn or_empty(text: Option<Self>) -> String {
        text.map(|text| text.0).unwrap_or_default()
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = non_empty(String::deserialize(deserializer)?);
        text.map(Self).ok_or_else(|| D::Error::custom("must not be empty"))
    }
}

/// Converts a text of the services, in which empty means none.
pub(crate) fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Converts each item of a list.
pub(crate) fn each<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}

/// A struct that must be written as a JSON object. serde alone also accepts an array of its fields.
pub(crate) struct MapOnly<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for MapOnly<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData)).map(Self)
    }
}

struct MapVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for MapVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// Reads a field as [`MapOnly`].
pub(crate) fn object<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    MapOnly::deserialize(deserializer).map(|object| object.0)
}

/// Reads each item of a list as [`MapOnly`].
pub(crate) fn objects<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let objects = Vec::<MapOnly<T>>::deserialize(deserializer)?;
    Ok(objects.into_iter().map(|object| object.0).collect())
}

/// Reads an optional number within the range that the description gives to it: that of `i64`.
pub(crate) fn int64<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let checked = |number: u64| {
        let value = T::try_from(number).ok().filter(|_| i64::try_from(number).is_ok());
        value.ok_or_else(|| D::Error::custom(format_args!("{number} is out of range")))
    };
    Option::deserialize(deserializer)?.map(checked).transpose()
}

/// Reads a condition that cannot be negated. Ignoring `false` would select more mail than a client
/// means, for example in a deletion.
pub(crate) fn only_true<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<bool>, D::Error> {
    match Option::<bool>::deserialize(deserializer)? {
        Some(false) => Err(D::Error::custom("must be true or absent")),
        given => Ok(given),
    }
}
