//! The released items of `convoy_proto` that are not generated from a schema.

use convoy_proto::*;

use crate::shapes::prelude::*;

constants! {
    DESCRIPTORS: &[u8];
    MAX_BACKUP_BYTES: usize;
    MAX_PREFLIGHT_BYTES: usize;
    PROFILE: Option<&str>;
    backup_file::CHECKSUM_BYTES: usize;
    backup_file::HEADER_BYTES: usize;
    backup_file::MAGIC: &[u8];
    backup_file::PLAIN: u32;
    backup_file::WITH_LISTS: u32;
    backup_file::WITH_OBJECTS: u32;
    format::BREAKER_AUTHOR: &str;
    shaping_text::CONNECTION_LIMIT: &str;
    shaping_text::UNLIMITED_CONNECTIONS: u32;
    shaping_text::UNTIL_RESET: u64;
    xml::BEGIN: &str;
}

functions! {
    advice::is_web_url(&str) -> bool;
    backup_file::head_before_lists(&[u8]) -> Option<u64>;
    csv_cell::escape(Cow<'_, str>) -> Cow<'_, str>;
    csv_cell::unescape(&str) -> &str;
    dom::lines(&str, &serde_json::Value) -> String;
    format::age(u64) -> String;
    format::breaker_notes(&objects::Pause) -> Vec<String>;
    format::caveats(&proto::admin::SwitchReply) -> Vec<String>;
    format::damaged_file(&proto::admin::DamagedFile) -> String;
    format::delete_command(&objects::Pause) -> String;
    format::deletion(&proto::admin::DeleteProgress, bool) -> String;
    format::history_event(proto::admin::HistoryEventKind) -> &'static str;
    format::is_by_breaker(&objects::Pause) -> bool;
    format::is_of_other_domain(&str, &str) -> bool;
    format::kb(u64) -> serde_json::Value;
    format::kbytes(u64) -> String;
    format::other_domains(u64) -> String;
    format::pause(&objects::Pause) -> String;
    format::is_bidi_control(char) -> bool;
    format::pause_target(objects::PauseTarget) -> &'static str;
    format::paused_name(&objects::Pause) -> String;
    format::percent(u64, u64) -> String;
    format::plain(&str) -> String;
    format::resume_command(&objects::Pause) -> String;
    format::shared_queue(&str, Vec<&str>) -> Option<String>;
    format::shell_word(&str) -> String;
    format::time(u64) -> String;
    format::time_zoned(u64) -> String;
    format::uptime(u64) -> String;
    idn::matches_address(&str, &str) -> bool;
    idn::matches_domain(&str, &str) -> bool;
    idn::to_ascii(&str) -> String;
    idn::to_unicode(&str) -> String;
    obstacles::disabled_sources(&str, &[proto::admin::DisabledSource])
        -> dyn Iterator<Item = &proto::admin::DisabledSource>;
    obstacles::exhausted_limits(&str, &[proto::admin::LimitRow])
        -> dyn Iterator<Item = &proto::admin::LimitRow>;
    powermta::spell_booleans(&mut serde_json::Value);
    powermta::status(&proto::admin::StatusReply) -> serde_json::Value;
    powermta::status_block(&proto::admin::StatusReply) -> String;
    powermta::tables::disabled_sources(&[proto::admin::DisabledSource]) -> String;
    powermta::tables::domains(&[proto::admin::DomainRow], &proto::admin::ListEnd) -> String;
    powermta::tables::jobs(&[proto::admin::JobRow], &proto::admin::ListEnd) -> String;
    powermta::tables::queues(&[proto::admin::QueueRow], &proto::admin::ListEnd, bool) -> String;
    powermta::tables::state(&proto::admin::QueueRow) -> String;
    powermta::tables::table([&str; 2], std::iter::Empty<[String; 2]>) -> String;
    powermta::tables::vmtas(&[proto::admin::VmtaRow], &proto::admin::ListEnd) -> String;
    shaping_text::connections(Option<u32>) -> String;
    shaping_text::limits(Option<shaping::Limits>) -> String;
    shaping_text::rate(Option<u64>) -> String;
    shaping_text::state(&shaping::Controller) -> &'static str;
    shaping_text::summary(&shaping::Controller) -> String;
    status_text::directions(Option<&proto::admin::TrafficBoth>)
        -> (proto::admin::TrafficWindows, proto::admin::TrafficWindows);
    status_text::refusal(&proto::admin::StatusReply) -> String;
    status_text::sections(&proto::admin::StatusReply) -> [String; 4];
    tree::damage(&[proto::admin::DamagedFile]) -> serde_json::Value;
    tree::disabled_sources(&[proto::admin::DisabledSource]) -> serde_json::Value;
    tree::domains(&[proto::admin::DomainRow], &proto::admin::ListEnd) -> serde_json::Value;
    tree::jobs(&[proto::admin::JobRow], &proto::admin::ListEnd) -> serde_json::Value;
    tree::missing(&[proto::admin::Missing]) -> serde_json::Value;
    tree::pause(&objects::Pause) -> serde_json::Value;
    tree::queues(&[proto::admin::QueueRow], &proto::admin::ListEnd) -> serde_json::Value;
    tree::recipient(&proto::admin::ListRow) -> serde_json::Value;
    tree::run_state(&proto::admin::StatusReply) -> &'static str;
    tree::status(&proto::admin::StatusReply) -> serde_json::Value;
    tree::vmtas(&[proto::admin::VmtaRow], &proto::admin::ListEnd) -> serde_json::Value;
    wildcard::matches(&str, &str) -> bool;
    xml::answer(&[(&'static str, u64)], &serde_json::Value) -> String;
    xml::end(Option<&str>) -> String;
    xml::failure(&str) -> String;
    xml::fields(&serde_json::Value) -> String;
}
