//! The heat map of recent outcomes by provider and source address.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{OverviewReply, OverviewRequest, ProviderOverview, SourceOutcomes};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_PROVIDERS: usize = 100;
const MAX_ADDRESSES: usize = 64;
/// The percentages of failed attempts at which a cell gets the next colour.
const STEPS: [u64; 4] = [2, 10, 25, 50];

#[derive(Template)]
#[template(path = "providers.html")]
struct ProvidersPage {
    frame: Frame,
    map: Loaded<HeatMap>,
}

struct HeatMap {
    window_ms: u64,
    missing: Vec<String>,
    addresses: Vec<String>,
    rows: Vec<Row>,
    /// Whether providers or addresses were left out.
    is_cut: bool,
}

struct Row {
    provider: ProviderOverview,
    /// One for each of the map's addresses; `None` if the address was not used.
    cells: Vec<Option<Cell>>,
}

struct Cell {
    outcomes: SourceOutcomes,
    attempts: u64,
    /// The share of deferred and bounced attempts, rounded up so that no failure shows as 0.
    failed_percent: u64,
    /// From 0 to the length of [`STEPS`].
    heat: usize,
}

pub(crate) async fn page(context: &Context) -> Response {
    let overview = context.read(Admin::overview, OverviewRequest {}).await;
    let map = overview.map(HeatMap::new).map_err(Notice::from);
    response::html(&ProvidersPage { frame: Frame::new(context, "providers"), map })
}

impl HeatMap {
    fn new(overview: OverviewReply) -> Self {
        let OverviewReply { mut providers, window_ms, missing, .. } = overview;
        let mut is_cut = providers.len() > MAX_PROVIDERS;
        providers.truncate(MAX_PROVIDERS);
        let mut addresses = by_failures(&providers);
        is_cut |= addresses.len() > MAX_ADDRESSES;
        addresses.truncate(MAX_ADDRESSES);
        addresses.sort_by_key(|address| (address.parse::<IpAddr>().ok(), address.clone()));
        let row = |provider: ProviderOverview| {
            let find = |address: &String| provider.sources.iter().find(|it| it.address == *address);
            let cells = addresses.iter().map(|address| find(address).map(Cell::new)).collect();
            Row { provider, cells }
        };
        let rows = providers.into_iter().map(row).collect();
        Self { window_ms, missing, addresses, rows, is_cut }
    }
}

/// The source addresses in use, those with the most failures first.
fn by_failures(providers: &[ProviderOverview]) -> Vec<String> {
    let mut failures = BTreeMap::<&str, u64>::new();
    for source in providers.iter().flat_map(|provider| &provider.sources) {
        *failures.entry(&source.address).or_default() += source.deferred + source.bounced;
    }
    let mut addresses: Vec<_> = failures.into_iter().collect();
    addresses.sort_by_key(|(_, failures)| Reverse(*failures));
    addresses.into_iter().map(|(address, _)| address.to_owned()).collect()
}

impl Cell {
    fn new(outcomes: &SourceOutcomes) -> Self {
        let failed = outcomes.deferred + outcomes.bounced;
        let attempts = failed + outcomes.delivered;
        let failed_percent = (failed * 100).div_ceil(attempts.max(1));
        let heat = STEPS.iter().filter(|step| failed_percent >= **step).count();
        Self { outcomes: outcomes.clone(), attempts, failed_percent, heat }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(address: &str, delivered: u64, deferred: u64) -> SourceOutcomes {
        SourceOutcomes { address: address.into(), delivered, deferred, ..Default::default() }
    }

    fn map(providers: Vec<Vec<SourceOutcomes>>) -> HeatMap {
        let provider = |sources| ProviderOverview { sources, ..ProviderOverview::default() };
        let providers = providers.into_iter().map(provider).collect();
        HeatMap::new(OverviewReply { providers, ..OverviewReply::default() })
    }

    #[test]
    fn cells_line_up_under_addresses_in_numeric_order() {
        let map = map(vec![
            vec![source("192.0.2.10", 999, 1), source("192.0.2.9", 1, 1)],
            vec![source("192.0.2.10", 90, 10)],
        ]);
        assert_eq!(map.addresses, ["192.0.2.9", "192.0.2.10"]);
        let shown = |cell: &Option<Cell>| cell.as_ref().map(|it| (it.failed_percent, it.heat));
        let cells: Vec<_> = map.rows.iter().flat_map(|row| &row.cells).map(shown).collect();
        assert_eq!(cells, [Some((50, 4)), Some((1, 0)), None, Some((10, 2))]);
    }

    #[test]
    fn the_addresses_with_the_fewest_failures_are_left_out() {
        let map = map(vec![(0..=64).map(|n| source(&format!("192.0.2.{n}"), 1, n)).collect()]);
        assert!(map.is_cut);
        assert_eq!((map.addresses.len(), map.addresses[0].as_str()), (MAX_ADDRESSES, "192.0.2.1"));
    }
}
