//! Follows the fields of protobuf messages, whose Rust types are generated and have no source.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// A top-level message or enum.
#[derive(PartialEq)]
struct Message {
    descriptor: Vec<u8>,
    /// The paths of the types of its fields.
    fields: Vec<String>,
}

pub(crate) struct Messages {
    current: BTreeMap<String, Message>,
    released: BTreeMap<String, Message>,
}

impl Messages {
    pub(crate) fn new() -> Self {
        Self {
            current: read(convoy_schema::DESCRIPTORS),
            released: read(convoy_proto::DESCRIPTORS),
        }
    }

    /// The type at `path`, and all messages that it contains.
    pub(crate) fn within(&self, path: &str) -> BTreeSet<String> {
        let (mut found, mut next) = (BTreeSet::new(), vec![path]);
        while let Some(path) = next.pop() {
            if found.insert(path.to_owned()) {
                let fields = self.current.get(&key(path)).into_iter().flat_map(|it| &it.fields);
                next.extend(fields.map(String::as_str));
            }
        }
        found
    }

    /// `convoy-schema` re-exports a message of `convoy-proto` until it grows. A signature that
    /// mentions the message changes at that point, although its source does not.
    pub(crate) fn definition(&self, path: String) -> String {
        let is_released = |path: &String| {
            self.released.get(&key(path)).is_some_and(|it| Some(it) == self.current.get(&key(path)))
        };
        if self.within(&path).iter().all(is_released) {
            return path.replace("convoy_schema::", "convoy_proto::");
        }
        path
    }
}

/// Equal for a message and its nested types, such as `ObjectChange` and `object_change::Edit`.
fn key(path: &str) -> String {
    path.split("::").take(3).collect::<Vec<_>>().join("::").replace('_', "").to_lowercase()
}

/// The Rust path of `.convoy.MODULE.v1.ITEM`.
fn rust_path(name: &str) -> String {
    let parts: Vec<_> = name.split('.').collect();
    format!("convoy_schema::{}::{}", parts[2], parts[4])
}

fn fields(message: &DescriptorProto) -> Vec<String> {
    let own = message.field.iter().filter_map(|field| field.type_name.as_deref()).map(rust_path);
    own.chain(message.nested_type.iter().flat_map(fields)).collect()
}

fn read(descriptors: &[u8]) -> BTreeMap<String, Message> {
    let mut messages = BTreeMap::new();
    for file in FileDescriptorSet::decode(descriptors).unwrap().file {
        let structs =
            file.message_type.iter().map(|it| (it.name(), it.encode_to_vec(), fields(it)));
        let enums = file.enum_type.iter().map(|it| (it.name(), it.encode_to_vec(), Vec::new()));
        for (name, descriptor, fields) in structs.chain(enums) {
            let path = rust_path(&format!(".{}.{name}", file.package()));
            messages.insert(key(&path), Message { descriptor, fields });
        }
    }
    messages
}
