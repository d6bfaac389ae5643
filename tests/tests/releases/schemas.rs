//! Checks that the current schemas keep every message, field, enum value and call of the last
//! release.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

/// The descriptors of the last release, relative to the crate's directory.
const LAST_RELEASE: &str = "fixtures/schemas-57e3dcac.bin";
/// Enums that were the type of no field. The enums that they extended have their values now.
const MERGED: [&str; 4] = ["v1.KeyScope", "v1.LogKind", "v1.OwnTarget", "v1.UserTarget"];
/// What only nodes have sent each other. A node of the last release does without an answer.
const RETIRED: [&str; 15] = [
    "accounting.v1.Entry.proposer",
    "machine.v1.Probe.Observe",
    "machine.v1.ObserveRequest",
    "machine.v1.ObserveReply",
    "machine.v1.DeliveryEvidence",
    "floating.v1.Heartbeat.sending",
    "floating.v1.Sending",
    "floating.v1.GroupRecord",
    "floating.v1.Receiver",
    "floating.v1.Failure",
    "floating.v1.Trial",
    "floating.v1.TrialPhase",
    "waves.v1.Refusals.Judge",
    "waves.v1.JudgeRequest",
    "waves.v1.ScopeCount",
];

/// One line for each item, with all of its properties that must not change.
fn outline(schemas: &FileDescriptorSet) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for file in &schemas.file {
        let package = file.package();
        lines.extend(file.message_type.iter().flat_map(|it| message_lines(package, it)));
        lines.extend(file.enum_type.iter().flat_map(|it| enum_lines(package, it)));
        for service in &file.service {
            let name = format!("{package}.{}", service.name());
            for call in &service.method {
                let stream = |is_stream| if is_stream { "stream " } else { "" };
                let input = format!("{}{}", stream(call.client_streaming()), call.input_type());
                let output = format!("{}{}", stream(call.server_streaming()), call.output_type());
                lines.insert(format!("call {name}.{}({input}) returns ({output})", call.name()));
            }
            lines.insert(format!("service {name}"));
        }
    }
    lines
}

fn message_lines(scope: &str, message: &DescriptorProto) -> Vec<String> {
    let name = format!("{scope}.{}", message.name());
    let is_map = message.options.as_ref().is_some_and(|options| options.map_entry());
    let mut lines = vec![format!("{} {name}", if is_map { "map entry" } else { "message" })];
    for field in &message.field {
        let oneof = field.oneof_index.and_then(|at| message.oneof_decl.get(at as usize));
        let cardinality = match oneof {
            // The compiler puts an `optional` field into a oneof of its own.
            _ if field.proto3_optional() => "with presence".to_owned(),
            Some(oneof) => format!("in oneof {}", oneof.name()),
            None => field.label().as_str_name().to_owned(),
        };
        let kind = format!("{}{}", field.r#type().as_str_name(), field.type_name());
        lines.push(format!(
            "field {name}.{} = {}: {kind} {cardinality}",
            field.name(),
            field.number()
        ));
    }
    lines.extend(message.nested_type.iter().flat_map(|nested| message_lines(&name, nested)));
    lines.extend(message.enum_type.iter().flat_map(|nested| enum_lines(&name, nested)));
    lines
}

fn enum_lines(scope: &str, enumeration: &EnumDescriptorProto) -> Vec<String> {
    let name = format!("{scope}.{}", enumeration.name());
    let values = enumeration.value.iter();
    let values = values.map(|value| format!("value {name}.{} = {}", value.name(), value.number()));
    values.chain([format!("enum {name}")]).collect()
}

/// The items of `released` that `current` lacks or has changed.
fn lost(released: &FileDescriptorSet, current: &FileDescriptorSet) -> Vec<String> {
    outline(released).difference(&outline(current)).cloned().collect()
}

#[test]
fn the_schemas_keep_all_that_was_simple() -> Result<()> {
    let current = FileDescriptorSet::decode(convoy_proto::DESCRIPTORS)?;
    let bytes = std::fs::read(convoy_tests::package_directory().join(LAST_RELEASE))?;
    let released = FileDescriptorSet::decode(&*bytes)?;
    ensure!(outline(&released).len() > 1000, "{LAST_RELEASE} is incomplete");
    let mut lost = lost(&released, &current);
    lost.retain(|line| line.starts_with("field") || !MERGED.iter().any(|name| line.contains(name)));
    let is_of = |line: &str, name: &str| {
        let rest = line.split_once(&format!(" convoy.{name}")).map(|it| it.1);
        rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
    };
    lost.retain(|line| !RETIRED.iter().any(|name| is_of(line, name)));
    ensure!(lost.is_empty(), "removed or changed:\n{}", lost.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost_types::field_descriptor_proto::{Label, Type};
    use prost_types::{
        EnumValueDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MethodDescriptorProto,
        OneofDescriptorProto, ServiceDescriptorProto,
    };

    use super::*;

    /// The package `p` with the message `M` and its nested `N` and `E`, and the service `S`.
    fn example() -> FileDescriptorProto {
        let name = |name: &str| Some(name.to_owned());
        let field = FieldDescriptorProto {
            name: name("f"),
            number: Some(1),
            r#type: Some(Type::Message.into()),
            type_name: name(".p.M"),
            ..Default::default()
        };
        let value = vec![EnumValueDescriptorProto { name: name("V"), ..Default::default() }];
        let nested = DescriptorProto { name: name("N"), field: vec![field], ..Default::default() };
        let message = DescriptorProto {
            name: name("M"),
            oneof_decl: vec![OneofDescriptorProto { name: name("o"), options: None }],
            enum_type: vec![EnumDescriptorProto { name: name("E"), value, ..Default::default() }],
            nested_type: vec![nested.clone()],
            ..nested
        };
        let method = vec![MethodDescriptorProto { name: name("C"), ..Default::default() }];
        FileDescriptorProto {
            package: name("p"),
            message_type: vec![message],
            service: vec![ServiceDescriptorProto { name: name("S"), method, options: None }],
            ..Default::default()
        }
    }

    fn message(file: &mut FileDescriptorProto) -> &mut DescriptorProto {
        &mut file.message_type[0]
    }

    fn field(file: &mut FileDescriptorProto) -> &mut FieldDescriptorProto {
        &mut message(file).field[0]
    }

    fn value(file: &mut FileDescriptorProto) -> &mut EnumValueDescriptorProto {
        &mut message(file).enum_type[0].value[0]
    }

    fn call(file: &mut FileDescriptorProto) -> &mut MethodDescriptorProto {
        &mut file.service[0].method[0]
    }

    type Change = fn(&mut FileDescriptorProto);

    /// Each change, with the item that must be reported for it.
    const CHANGES: &[(&str, Change)] = &[
        ("message p.M", |file| file.message_type.clear()),
        ("message p.M", |file| file.package = Some("q".into())),
        ("message p.M.N", |file| message(file).nested_type.clear()),
        ("field p.M.N.f ", |file| message(file).nested_type[0].field.clear()),
        ("field p.M.f ", |file| message(file).field.clear()),
        ("field p.M.f ", |file| field(file).name = Some("g".into())),
        ("field p.M.f ", |file| field(file).number = Some(2)),
        ("field p.M.f ", |file| field(file).set_type(Type::Enum)),
        ("field p.M.f ", |file| field(file).type_name = Some(".p.M.N".into())),
        ("field p.M.f ", |file| field(file).set_label(Label::Repeated)),
        ("field p.M.f ", |file| field(file).proto3_optional = Some(true)),
        ("field p.M.f ", |file| field(file).oneof_index = Some(0)),
        ("enum p.M.E", |file| message(file).enum_type.clear()),
        ("value p.M.E.V ", |file| value(file).name = Some("W".into())),
        ("value p.M.E.V ", |file| value(file).number = Some(1)),
        ("service p.S", |file| file.service.clear()),
        ("call p.S.C(", |file| file.service[0].method.clear()),
        ("call p.S.C(", |file| call(file).input_type = Some(".p.M".into())),
        ("call p.S.C(", |file| call(file).output_type = Some(".p.M".into())),
        ("call p.S.C(", |file| call(file).client_streaming = Some(true)),
        ("call p.S.C(", |file| call(file).server_streaming = Some(true)),
    ];

    #[test]
    fn removals_and_changes_are_noticed_and_additions_are_allowed() {
        let released = FileDescriptorSet { file: vec![example()] };
        for (number, (item, change)) in CHANGES.iter().enumerate() {
            let mut current = released.clone();
            change(&mut current.file[0]);
            let lost = lost(&released, &current);
            assert!(lost.iter().any(|line| line.starts_with(item)), "change {number}: {lost:?}");
        }
        let mut earlier = released.clone();
        earlier.file[0].service.clear();
        message(&mut earlier.file[0]).field.clear();
        assert_eq!(lost(&earlier, &released), [""; 0]);
    }
}
