//! `/statistics`: the daily counts of results. A tenant's key reads only that tenant's counts.

use axum::Json;
use convoy_admin::calls::Lookups;
use convoy_proto::lookups as proto;
use jiff::civil::Date;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::history::{TenantChoice, lag_warning};
use super::objects::Paging;
use super::tables::Window;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{Error, Result};
use crate::extract::Params;
use crate::operation::calling_for;

const FIRST_DAY: Date = Date::constant(1970, 1, 1);

pub(super) fn routes() -> Routes {
    let read = calling_for(TenantScope::Read, Lookups::statistics, routes!(get_statistics));
    Routes::default().routes(read)
}

/// A date, as the number of days since [`FIRST_DAY`].
struct Day(u32);

impl<'de> Deserialize<'de> for Day {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // The parser also accepts other forms, such as a date with a time.
        let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text);
        let days = date.and_then(|date| (date - FIRST_DAY).get_days().try_into().ok());
        days.map(Self).ok_or_else(|| D::Error::custom("expected a date such as 2030-01-31"))
    }
}

fn date(day: u32) -> String {
    FIRST_DAY.saturating_add(jiff::SignedDuration::from_hours(24 * i64::from(day))).to_string()
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Grouping {
    Day,
    Provider,
    Job,
    BounceCategory,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct StatisticsChoice {
    /// What an item stands for; `day` by default.
    #[param(inline)]
    by: Option<Grouping>,
    /// The first UTC day. By default, the period has 30 days.
    #[param(value_type = Option<String>, format = Date)]
    from: Option<Day>,
    /// The last UTC day; today by default.
    #[param(value_type = Option<String>, format = Date)]
    to: Option<Day>,
}

/// Numbers of recipients.
#[derive(Serialize, ToSchema)]
pub(super) struct ResultCounts {
    accepted: u64,
    delivered: u64,
    /// Failed attempts at a receiver. A failed connection counts once.
    deferred: u64,
    /// Retries that were deferred without asking a receiver.
    postponed: u64,
    /// Without suppressed and deleted recipients.
    bounced: u64,
    suppressed: u64,
    deleted: u64,
    /// Bounces that arrived by mail.
    remote_bounces: u64,
    complaints: u64,
    unsubscribes: u64,
}

#[derive(Serialize, ToSchema)]
struct StatisticsItem {
    /// The date, provider, job id or bounce category. Empty for mail without a job. Null for the
    /// sum of the providers or jobs that are not counted separately.
    name: Option<String>,
    /// Only by job: the job's tenant. Empty for mail without a tenant.
    tenant: Option<String>,
    counts: ResultCounts,
}

#[derive(Serialize, ToSchema)]
struct StatisticsPage {
    /// Days in order, and other items with the largest first. A day without records has no item.
    items: Vec<StatisticsItem>,
    /// Null on the last page.
    next_page_token: Option<String>,
    /// The sum of the items on all pages.
    sum: ResultCounts,
    /// Set if recent records may be missing.
    warning: Option<String>,
}

/// Count the mail by day, provider, job or bounce category
#[utoipa::path(
    get,
    path = "/statistics",
    tag = "history",
    params(TenantChoice, StatisticsChoice, Paging),
    responses((status = 200, description = "One page.", body = StatisticsPage))
)]
async fn get_statistics(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
    Params(choice): Params<StatisticsChoice>,
    Params(paging): Params<Paging>,
) -> Result<Json<StatisticsPage>> {
    let window = Window::of(paging)?;
    let [first_day, last_day] = [choice.from, choice.to].map(|day| day.map(|day| day.0));
    if first_day.zip(last_day).is_some_and(|(first, last)| first > last) {
        return Err(Error::invalid("`from` is after `to`"));
    }
    let by = match choice.by {
        None | Some(Grouping::Day) => proto::Grouping::Day,
        Some(Grouping::Provider) => proto::Grouping::Provider,
        Some(Grouping::Job) => proto::Grouping::Job,
        Some(Grouping::BounceCategory) => proto::Grouping::BounceCategory,
    };
    let request = proto::StatisticsRequest {
        tenant: caller.tenant_for(owner.tenant)?.unwrap_or_default(),
        by: by.into(),
        first_day,
        last_day,
        max_items: window.end,
        not_before_ms: caller.created_ms,
    };
    let reply = caller.call(Lookups::statistics, request).await?;
    Ok(Json(StatisticsPage {
        items: window.of_list(reply.rows),
        next_page_token: window.next_token(reply.total_rows > u64::from(window.end)),
        sum: reply.total.unwrap_or_default().into(),
        warning: lag_warning(&caller, reply.warning),
    }))
}

impl From<proto::StatisticsRow> for StatisticsItem {
    fn from(row: proto::StatisticsRow) -> Self {
        let counts = row.counts.unwrap_or_default().into();
        Self { name: row.day.map(date).or(row.name), tenant: row.tenant, counts }
    }
}

impl From<proto::Counts> for ResultCounts {
    fn from(counts: proto::Counts) -> Self {
        Self {
            accepted: counts.accepted,
            delivered: counts.delivered,
            deferred: counts.deferred,
            postponed: counts.postponed,
            bounced: counts.bounced,
            suppressed: counts.suppressed,
            deleted: counts.deleted,
            remote_bounces: counts.remote_bounces,
            complaints: counts.complaints,
            unsubscribes: counts.unsubscribes,
        }
    }
}
