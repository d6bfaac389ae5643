//! Reads the objects of a request, and decides about their unknown fields.
//!
//! SparkPost ignores such fields, and its clients rely on that: they send their own settings, and
//! the fields of responses. A field is refused only if the mail or its recipients might not be what
//! the client meant without it.

use std::ops::{Deref, DerefMut};
use std::{fmt, iter};

use serde::de::value::{MapDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

use super::json_values::{Shallow, expect_empty};
use super::response::MAX_ERRORS;

/// How the words begin that name content, recipients, or the time and manner of sending. They also
/// match known fields that are misplaced, and many that are misspelt.
const MAIL_WORDS: &str = "abtest address attach bcc body cc content delay deliver dkim dryrun \
    email encrypt expir from header html image ippool list meta opt overrid pool push recip reply \
    return schedul send smime smtputf start subj subst suppres templat testmode text tls transac \
    unsubscr";
/// How the names of the counters and times in SparkPost's responses begin.
const RESPONSE_FIELDS: [&str; 5] = ["generation_", "num_", "rcp_list_", "rcpt_list_", "total_"];
/// Maximum characters of a name that is kept for a warning.
const MAX_NAME_CHARS: usize = 64;

/// An object whose known fields are those of the struct `T`. `null` and `[]` count as `{}`.
#[derive(Clone, Debug, Default)]
pub(super) struct Object<T, const IS_MAIL: bool = false> {
    pub(super) known: T,
    /// The names of the first unknown fields.
    pub(super) ignored: Vec<String>,
}

/// An object that describes only the message, so that any unknown field with a value is refused.
pub(super) type MailObject<T> = Object<T, true>;

impl<T, const IS_MAIL: bool> Deref for Object<T, IS_MAIL> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.known
    }
}

impl<T, const IS_MAIL: bool> DerefMut for Object<T, IS_MAIL> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.known
    }
}

impl<'de, T: Deserialize<'de>, const IS_MAIL: bool> Deserialize<'de> for Object<T, IS_MAIL> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut rules = Rules { known: &[], is_mail: IS_MAIL, ignored: Vec::new() };
        let known = T::deserialize(Filter(deserializer, &mut rules))?;
        Ok(Self { known, ignored: rules.ignored })
    }
}

/// The start of a name in lower case, with `_` between the words of camel case.
fn snake_case(name: &str) -> String {
    let (mut snake, mut follows_lower_case) = (String::new(), false);
    for c in name.chars().take(MAX_NAME_CHARS) {
        if follows_lower_case && c.is_ascii_uppercase() {
            snake.push('_');
        }
        follows_lower_case = c.is_ascii_lowercase();
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

fn may_change_mail(name: &str) -> bool {
    let name = snake_case(name);
    let words = || name.split(|c: char| !c.is_ascii_alphanumeric());
    let is_mail_word =
        |word: &str| word == "to" || MAIL_WORDS.split(' ').any(|start| word.starts_with(start));
    !RESPONSE_FIELDS.iter().any(|start| name.starts_with(start))
        && (words().any(is_mail_word) || is_mail_word(&words().collect::<String>()))
}

struct Rules {
    known: &'static [&'static str],
    is_mail: bool,
    ignored: Vec<String>,
}

/// Wraps the deserializer of a struct, then its visitor, and then the map that the visitor reads,
/// from which it takes the unknown fields. `#[serde(flatten)]` would keep their values in memory.
struct Filter<'a, I>(I, &'a mut Rules);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Filter<'_, D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(Filter(visitor, self.1))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.1.known = fields;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Filter<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_map(MapDeserializer::<_, E>::new(iter::empty::<((), ())>()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        expect_empty(items, &self)?;
        self.visit_unit()
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Filter(map, self.1))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Filter<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Self(map, rules) = self;
        while let Some(name) = map.next_key::<String>()? {
            if rules.known.contains(&name.as_str()) {
                return seed.deserialize(StrDeserializer::<A::Error>::new(&name)).map(Some);
            }
            let has_value = !map.next_value::<Shallow>()?.is_empty();
            if has_value && (rules.is_mail || may_change_mail(&name)) {
                return Err(A::Error::unknown_field(&name, rules.known));
            }
            if rules.ignored.len() < MAX_ERRORS {
                rules.ignored.push(format!("{name:.MAX_NAME_CHARS$}"));
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}
