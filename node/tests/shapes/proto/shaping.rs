//! The released items of `convoy_proto::shaping`.

use convoy_proto::shaping::*;

use crate::shapes::prelude::*;

structs! {
    Adjustment { at: u64, limits: Option<Limits>, evidence: String }
    ChangeReply { changed: u64 }
    Controller {
        provider: String, source: String, revision: u64, updated_at: u64, limits: Option<Limits>,
        full_periods: u32, cycle_passed: u64, cycle_ms: u64, reply: String,
        adjustments: Vec<Adjustment>, fixed_until: u64, phase: Option<controller::Phase>,
    }
    FixRequest { provider: String, source: String, limits: Option<Limits>, duration_ms: u64 }
    Limits { per_hour: Option<u64>, connections: Option<u32> }
    ReportReply {}
    ReportRequest { node: u64, elapsed_ms: u64, samples: Vec<Sample> }
    ResetRequest { provider: String, source: String }
    Sample {
        provider: String, vmta: String, source: String, interval_ms: u64, ceiling: Option<Limits>,
        passed: u64, throttled: u64, opened: u64, refused: u64, peak_connections: u32,
        reply: String,
    }
    ShowReply { controllers: Vec<Controller>, total: u64 }
    ShowRequest { provider: String, max_items: u32 }
    Update {
        controller: Option<Controller>, remove: bool, action: String, evidence: String, node: u64,
    }
    Updates { updates: Vec<Update> }
}

open_structs! {
    shaping_client::ShapingClient<Channel> {}
    shaping_server::ShapingServer<()> {}
}

enums! {
    controller::Phase { Probes(u32), BlockedSince(u64) }
}

constants! {
    shaping_server::SERVICE_NAME: &str;
}

service! {
    shaping_server::Shaping {
        report(ReportRequest) -> ReportReply;
    }
}
