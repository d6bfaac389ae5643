//! Builds the settings of `<acct-file>` sections.

use std::time::Duration;

use convoy_message::RecordType;

use super::{
    Checked, Diagnostics, Scope, Setting, Settings, View, event_stream, merged, privacy, view,
    webhook,
};
use crate::checker;
use crate::diagnostic::{Diagnostic, did_you_mean};
use crate::model::processors::{Processor, ProcessorKind};
use crate::position::Text;
use crate::schema::record_fields::{self, FieldName};
use crate::settings::{AcctFile, AcctTarget, FieldItem, HeaderMap, QueuePattern, RecordColumns};
use crate::syntax::lexer;
use crate::syntax::network::domain_to_ascii;
use crate::syntax::value::Value;

/// The lowest allowed value of `max-size`.
const MIN_MAX_SIZE_BYTES: u64 = 1 << 20;

/// All accounting files, in file order, and the event stream.
pub(super) fn acct_files(
    root: &Checked,
    processors: &[Processor],
    diagnostics: &mut Diagnostics,
) -> (Vec<AcctFile>, Option<AcctFile>) {
    let (mut files, mut stream) = (Vec::new(), None);
    for (section, settings) in merged(root, Scope::AcctFile) {
        let Some(target) = diagnostics.keep(target(section)) else { continue };
        let own = view(Scope::AcctFile, &settings);
        let webhook = webhook::webhook(&own, &target, diagnostics);
        warn_without_move_to(&own, diagnostics);
        let records = columns(&settings, &own, &default_records(processors), diagnostics);
        let escapes_formulas = escapes_formulas(&own, &target, webhook.is_some(), diagnostics);
        let file = AcctFile {
            target,
            header_maps: header_maps(&settings, &records, diagnostics),
            records,
            move_to: own.path("move-to"),
            move_interval: own.time_or_never("move-interval").unwrap_or(DAY),
            max_size_bytes: match webhook {
                Some(_) => webhook::batch_size(&own, diagnostics),
                None => max_size(&own, diagnostics),
            },
            // The default is for files that have been finished, not for records that still wait.
            delete_after: own
                .time_or_never("delete-after")
                .filter(|_| webhook.is_none() || own.last("delete-after").is_some()),
            sync: own.flag("sync"),
            iso_times: own.flag("iso-times"),
            user_string: own.text("user-string").unwrap_or_default(),
            world_readable: own.flag("world-readable"),
            queue_filter: queue_filter(&own),
            write_timeout: own.time("write-timeout"),
            retry_interval: own.time("retry-interval"),
            webhook,
            privacy: privacy::privacy(&own, diagnostics),
            counts_moved: own.flag("count-moved-records"),
            escapes_formulas,
        };
        if own.flag("event-stream") {
            event_stream::check(&own, &file, stream.is_some(), diagnostics);
            stream = Some(file);
        } else {
            files.push(file);
        }
    }
    (files, stream)
}

const DAY: Duration = Duration::from_secs(86_400);

/// Parses the section's argument: a file path, or `|` followed by a command and its arguments.
fn target(section: &Checked) -> Result<AcctTarget, Diagnostic> {
    let at = &section.argument;
    let Some(command) = section.name.strip_prefix('|') else {
        return Ok(AcctTarget::File(section.name.clone().into()));
    };
    let mut words = Vec::new();
    let mut rest = Text::detached("command", command);
    loop {
        match lexer::take_token(&rest) {
            Ok(Some((token, after))) => {
                words.push(token.value);
                rest = after;
            }
            Ok(None) if words.is_empty() => {
                return Err(Diagnostic::error(at, "a command is expected after |"));
            }
            Ok(None) => return Ok(AcctTarget::Pipe(words)),
            Err(error) => return Err(Diagnostic::error(at, error.to_string())),
        }
    }
}

/// Whether cells are escaped. The default is no where a program reads the records.
fn escapes_formulas(
    own: &View<'_>,
    target: &AcctTarget,
    is_webhook: bool,
    diagnostics: &mut Diagnostics,
) -> bool {
    let (is_file, is_json) = match target {
        AcctTarget::File(path) => (!is_webhook, path.to_string_lossy().ends_with(".json")),
        AcctTarget::Pipe(_) => (false, false),
    };
    let Some(setting) = own.last("escape-formulas") else { return is_file && !is_json };
    let wanted = own.flag("escape-formulas");
    if wanted && is_json {
        diagnostics.warning(&setting.keyword, "escape-formulas has no effect on a JSON file");
    }
    wanted && !is_json
}

/// Warns about directives that have no effect without `move-to`.
fn warn_without_move_to(own: &View<'_>, diagnostics: &mut Diagnostics) {
    if own.path("move-to").is_some() {
        return;
    }
    for name in ["move-interval", "count-moved-records"] {
        let given = own.last(name);
        let changed = given.filter(|given| given.values != checker::default(Scope::AcctFile, name));
        if let Some(setting) = changed {
            let message = format!("{name} has no effect without move-to");
            diagnostics.warning_with_help(
                &setting.keyword,
                message,
                "add move-to DIRECTORY, or remove this line",
            );
        }
    }
}

fn max_size(own: &View<'_>, diagnostics: &mut Diagnostics) -> u64 {
    let size = own.size_bytes("max-size").unwrap_or(u64::MAX);
    if let Some(setting) = own.last("max-size")
        && size < MIN_MAX_SIZE_BYTES
    {
        diagnostics.error(setting.at(0), "max-size must be at least 1M");
    }
    size
}

/// The record types of a section without `records`. They include the reports that a processor
/// consumes, which are in no other file.
fn default_records(processors: &[Processor]) -> Vec<RecordType> {
    let has = |kind| processors.iter().any(|it| it.reads == kind);
    let mut kinds = vec![RecordType::Delivery, RecordType::Bounce];
    kinds.extend(has(ProcessorKind::Bounces).then_some(RecordType::RemoteBounce));
    kinds.extend(has(ProcessorKind::Complaints).then_some(RecordType::FeedbackLoop));
    kinds
}

/// The record types and their columns. A type without `record-fields` gets the default columns
/// (`*`).
fn columns(
    settings: &Settings,
    own: &View<'_>,
    default: &[RecordType],
    diagnostics: &mut Diagnostics,
) -> Vec<RecordColumns> {
    let kinds: &[RecordType] = match own.value("records") {
        Some(Value::Records(kinds)) if own.last("records").is_some() => kinds,
        _ if own.flag("event-stream") => &RecordType::ALL,
        _ => default,
    };
    let mut columns: Vec<RecordColumns> = Vec::new();
    for kind in kinds {
        if !columns.iter().any(|c| c.kind == *kind) {
            columns.push(RecordColumns { kind: *kind, fields: vec![FieldItem::Default] });
        }
    }
    for setting in settings.all("record-fields") {
        let Some((kind, items)) = record_fields(setting) else {
            diagnostics.error(setting.at(0), "TYPE FIELD, ... is expected");
            continue;
        };
        let fields = field_items(setting, kind, &items, diagnostics);
        match columns.iter_mut().find(|c| c.kind == kind) {
            Some(of_kind) => of_kind.fields = fields,
            None => diagnostics.warning(setting.at(0), type_not_recorded_message(kind)),
        }
    }
    columns
}

fn record_fields(setting: &Setting) -> Option<(RecordType, Vec<String>)> {
    match (setting.value(0)?, setting.value(1)) {
        (Value::Fields(kind, items), None) => Some((*kind, items.clone())),
        (Value::Records(kinds), Some(Value::List(items))) => Some((*kinds.first()?, items.clone())),
        (Value::Text(kind), Some(Value::List(items))) => {
            Some((RecordType::parse(kind)?, items.clone()))
        }
        _ => None,
    }
}

fn field_items(
    setting: &Setting,
    kind: RecordType,
    items: &[String],
    diagnostics: &mut Diagnostics,
) -> Vec<FieldItem> {
    let mut fields = Vec::new();
    for item in items {
        if item == "*" {
            fields.push(FieldItem::Default);
            continue;
        }
        let (name, negated) = match item.strip_prefix('!') {
            Some(name) => (name.trim(), true),
            None => (item.as_str(), false),
        };
        let at = setting.item(name);
        let known = match record_fields::find(kind, name) {
            FieldName::Known(known) => known,
            FieldName::OfOtherType(known) => {
                let message = format!("records of type {} have no field {known}", kind.short());
                diagnostics.warning(&at, message);
                known.to_owned()
            }
            FieldName::Unknown => {
                let help = did_you_mean(name, record_fields::names(kind));
                let error = Diagnostic::error(&at, format!("unknown field `{name}`"));
                diagnostics.push(error.with_optional_help(help));
                continue;
            }
        };
        fields.push(if negated { FieldItem::Without(known) } else { FieldItem::Named(known) });
    }
    fields
}

fn queue_filter(own: &View<'_>) -> Vec<QueuePattern> {
    let list = match own.value("queue-filter") {
        Some(Value::List(list)) => list.clone(),
        Some(Value::Text(text)) => text.split(',').map(|i| i.trim().to_owned()).collect(),
        _ => Vec::new(),
    };
    let pattern = |item: &String| match item.strip_prefix('!') {
        Some(pattern) => QueuePattern { negated: true, pattern: queue_pattern(pattern.trim()) },
        None => QueuePattern { negated: false, pattern: queue_pattern(item) },
    };
    list.iter().map(pattern).collect()
}

/// Converts the domain in a queue pattern to ASCII (Punycode), the form that queue names use.
fn queue_pattern(text: &str) -> String {
    let (queue, vmta) = text.find('/').map_or((text, ""), |end| text.split_at(end));
    let start = ["[*.]", "*."].into_iter().find(|start| queue.starts_with(start)).unwrap_or("");
    let domain = &queue[start.len()..];
    match domain_to_ascii(domain).filter(|_| !domain.is_ascii()) {
        Some(ascii) => format!("{start}{ascii}{vmta}"),
        None => text.to_owned(),
    }
}

/// Parses the `map-header-to-field TYPE header_X FIELD` directives.
fn header_maps(
    settings: &Settings,
    records: &[RecordColumns],
    diagnostics: &mut Diagnostics,
) -> Vec<HeaderMap> {
    let mut maps = Vec::new();
    for setting in settings.all("map-header-to-field") {
        let Some(map) = diagnostics.keep(header_map(setting)) else { continue };
        if !records.iter().any(|columns| columns.kind == map.kind) {
            diagnostics.warning(setting.at(0), type_not_recorded_message(map.kind));
        }
        maps.push(map);
    }
    maps
}

fn type_not_recorded_message(kind: RecordType) -> String {
    format!("`records` does not include {}: these fields are never written", kind.short())
}

fn header_map(setting: &Setting) -> Result<HeaderMap, Diagnostic> {
    let wrong = |message: &str| Diagnostic::error(setting.at(0), message);
    let words: Vec<&str> = setting.words().collect();
    let &[kind, header, field] = words.as_slice() else {
        return Err(wrong("TYPE header_NAME FIELD is expected"));
    };
    let kind = RecordType::parse(kind).ok_or_else(|| wrong("this is not a record type"))?;
    if kind == RecordType::TransientQueue {
        return Err(wrong("records of type tq have no message and thus no headers"));
    }
    let prefix = header.get(..7).filter(|p| p.eq_ignore_ascii_case("header_"));
    let Some(header) = prefix.and_then(|p| header.get(p.len()..)).filter(|h| !h.is_empty()) else {
        let help = "write header_X-Name for the header X-Name";
        return Err(
            Diagnostic::error(&setting.item(header), "a header is expected").with_help(help)
        );
    };
    match record_fields::find(kind, field) {
        FieldName::Known(field) => Ok(HeaderMap { kind, header: header.to_owned(), field }),
        FieldName::OfOtherType(_) | FieldName::Unknown => {
            let help = did_you_mean(field, record_fields::names(kind));
            let error = Diagnostic::error(&setting.item(field), format!("unknown field `{field}`"));
            Err(error.with_optional_help(help))
        }
    }
}
