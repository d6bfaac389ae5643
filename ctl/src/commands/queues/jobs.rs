//! The `show jobs` command with its options for tenants.

use clap::Args;
use convoy_proto::admin::{JobRow, ListEnd};
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::jobs::{ListJobsRequest, ListedJob};
use convoy_proto::powermta::tables;
use convoy_proto::tree;

use super::options::{Sorted, sort};
use super::totals;
use crate::client::{Connection, admin_client};
use crate::commands::CommandStatus;
use crate::format::{kbytes, or_dash};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show jobs --sort size --maxitems 5
  mtactl show jobs --by-tenant
  mtactl show jobs --tenant acme

By default, the jobs of different tenants that have the same id are added up, and such a row is
marked P if one of them is paused.";

/// Maximum size of a reply. All jobs of a large cluster exceed tonic's default.
const MAX_REPLY_BYTES: usize = 256 << 20;

/// Options of `show jobs`.
#[derive(Args, Debug)]
pub(crate) struct ShowJobs {
    /// Only the jobs of this tenant; '' stands for mail without a tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Show a row for each tenant and job
    #[arg(long)]
    by_tenant: bool,
    #[command(flatten)]
    sorted: Sorted,
}

pub(crate) async fn show(
    connection: &Connection,
    output: &Output,
    ShowJobs { tenant, by_tenant, sorted }: ShowJobs,
) -> CommandStatus {
    if tenant.is_none() && !by_tenant {
        return totals::jobs(admin_client(connection.clone()), output, sorted).await;
    }
    let (sort, max_items) = (sort(sorted.sort, None).into(), sorted.maxitems.unwrap_or(0));
    let mut client = JobsClient::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
    let reply = client.list(ListJobsRequest { tenant, sort, max_items }).await?.into_inner();
    output.check_names_if(reply.jobs.is_empty());
    let end = reply.end.unwrap_or_default();
    let pmta = || tables::jobs(&without_tenants(&reply.jobs), &end);
    Ok(output.table(&render(&reply.jobs, &end), &end.missing, pmta)?)
}

fn without_tenants(jobs: &[ListedJob]) -> Vec<JobRow> {
    let row = |job: &ListedJob| JobRow {
        id: job.id.clone(),
        recipients: job.recipients,
        bytes: job.bytes,
        paused: job.paused,
    };
    jobs.iter().map(row).collect()
}

fn render(jobs: &[ListedJob], end: &ListEnd) -> CommandOutput {
    let mut data = tree::jobs(&without_tenants(jobs), end);
    let table = Columns::of(jobs)
        .left("tenant", |job| or_dash(&job.tenant))
        .left("job-id", |job| &job.id)
        .right("#rcpt", |job| job.recipients)
        .right("kbytes", |job| kbytes(job.bytes))
        .left("st", |job| if job.paused { "P" } else { "" });
    for (index, job) in jobs.iter().enumerate() {
        data["job"][index]["tenant"] = job.tenant.as_str().into();
    }
    CommandOutput::data(table.text() + &totals::jobs_footer(end), data)
}
