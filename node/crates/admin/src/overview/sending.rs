//! One node's findings about sending. It counts only the mail of the partitions that it leads.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use convoy_base::id::{GroupId, QueueName};
use convoy_config::Config;
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_config::settings::DeliveryType;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_proto::format::{is_by_breaker, resume_command};
use convoy_proto::objects::Tenant;
use convoy_proto::senders::{ListSendersRequest, Sender, SenderKind};
use convoy_proto::suggestion::mtactl;

use crate::ports::listings::Listings;
use crate::ports::{Ports, SourcePlace};
use crate::queues::pause;
use crate::rpc::fan_out::Scope;

/// How long the list of senders may take, which a stalled disk blocks.
const SENDERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The results of the scheduled blocklist checks.
pub(super) fn listings(listings: &Listings) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for (list, states) in listings {
        for (address, _) in states.iter().filter(|(_, state)| state.is_listed) {
            let evidence = format!("source address {address} is listed by {list}");
            let step = "find the cause with `mtactl show senders`, then ask the list for removal";
            let finding = Kind::SourceListed.of(format!("{address} {list}"), evidence);
            findings.push(HealthFinding { source: address.to_string(), ..finding.with_step(step) });
        }
        if states.values().any(|state| state.has_failed) {
            let evidence = format!("the blocklist {list} gives no usable answer");
            let step = format!("run `mtactl check sources --blocklist {list}`");
            findings.push(Kind::BlocklistUnanswered.of(list, evidence).with_step(&step));
        }
    }
    findings
}

/// Whether the queue's virtual MTA is not configured, or no node has one of its source addresses.
pub(super) fn is_stranded(ports: &Ports, config: &Config, queue: &QueueName) -> bool {
    let hosts = config.source_hosts(&queue.vmta);
    if hosts.is_empty() {
        return config.strands(queue);
    }
    let connects = || {
        let settings = config.queue(&queue.domain, &queue.vmta);
        settings.delivery_type == DeliveryType::Smtp && settings.reroute_to.is_none()
    };
    let is_nowhere = |address| ports.delivery.locate(address) == SourcePlace::Nowhere;
    hosts.iter().all(|host| host.way.is_none() && is_nowhere(host.address))
        && !sends_nothing(&queue.domain)
        && connects()
}

/// One finding for each virtual MTA that has stranded mail.
pub(super) fn stranded(ports: &Ports) -> Vec<HealthFinding> {
    let (config, mut counts) = (ports.runtime.config(), BTreeMap::<String, u64>::new());
    for (queue, stats) in ports.queue.queues() {
        if stats.recipients > 0 && is_stranded(ports, &config, &queue) {
            *counts.entry(queue.vmta).or_default() += stats.recipients;
        }
    }
    let finding = |(vmta, recipients): (String, u64)| {
        let (fault, step) = if config.vmtas.contains_key(&vmta) {
            let command = mtactl("schedule %", &[&format!("*/{vmta}")]);
            let step = format!(
                "add the address to a node or correct smtp-source-host, then run `{command}`"
            );
            ("has no source address on a node that is up", step)
        } else {
            let command = config.reroute_command(&vmta);
            ("is not configured", format!("configure it again, or run `{command}`"))
        };
        let evidence = format!("mail is stranded, because the virtual MTA {vmta} {fault}");
        Kind::MailStranded.of(vmta, evidence).harming(recipients).with_step(&step)
    };
    counts.into_iter().map(finding).collect()
}

/// One finding for each queue whose mail waits because its host may not get the credentials.
pub(super) fn unverified_logins(ports: &Ports) -> Vec<HealthFinding> {
    let faults: HashMap<_, _> = ports.delivery.unverified_logins().into_iter().collect();
    if faults.is_empty() {
        return Vec::new();
    }
    let waiting = ports.queue.queues().into_iter().filter(|(_, stats)| stats.recipients > 0);
    let findings = waiting.filter_map(|(queue, stats)| {
        let statement = format!("mail in {queue} waits, because its smart host is not verified");
        let finding =
            Kind::SmartHostUnverified.of(&queue, statement).with_details(faults.get(&queue)?);
        let step = format!(
            "put the host's CA into `smtp-tls-ca-file FILE` beside `auth-username`, give the name on \
             its certificate in `smtp-hosts`, apply the change and run `{}`",
            mtactl("schedule %", &[&queue.to_string()])
        );
        Some(finding.harming(stats.recipients).with_step(&step))
    });
    findings.collect()
}

/// The jobs and tenants that circuit breakers have paused.
pub(super) fn paused_by_breakers(ports: &Ports) -> Vec<HealthFinding> {
    let pauses: Vec<_> = pause::list::all(ports).into_iter().filter(is_by_breaker).collect();
    if pauses.is_empty() {
        return Vec::new();
    }
    let (jobs, tenants) = (ports.queue.tenant_jobs(), ports.queue.queued_by_tenant());
    let mut queued = HashMap::<(&str, &str), u64>::new();
    queued.extend(
        jobs.iter().map(|(job, it)| ((job.tenant.as_str(), job.id.as_str()), it.recipients)),
    );
    queued.extend(tenants.iter().map(|(tenant, recipients)| ((&**tenant, ""), *recipients)));
    let mut findings = Vec::new();
    for pause in &pauses {
        let name = pause.name.as_str();
        let (tenant, job) = pause.tenant.as_deref().map_or((name, ""), |tenant| (tenant, name));
        let (subject, note) =
            (breaker_subject(tenant, job), pause.note.clone().unwrap_or_default());
        let statement = format!("a circuit breaker has paused {subject}");
        let step = format!("check its mail, then run `{}`", resume_command(pause));
        let finding = Kind::BreakerTripped.of(subject, statement).with_details(&note.reason);
        let finding = finding.since(note.since).with_step(&step);
        findings.push(finding.harming(queued.get(&(tenant, job)).copied().unwrap_or(0)));
    }
    findings
}

/// The jobs and tenants that circuit breakers have only reported.
pub(super) fn reported_by_breakers(ports: &Ports) -> Vec<HealthFinding> {
    let cluster = ports.meta.cluster().borrow().clone();
    let findings = cluster.breakers.warnings(ports.meta.now().0).map(|trip| {
        let subject = breaker_subject(&trip.tenant, &trip.job);
        let finding =
            Kind::BreakerTripped.of(&subject, format!("{subject} has tripped a circuit breaker"));
        let finding = finding.with_details(&format!("rule {}: {}", trip.rule, trip.evidence));
        finding.since(trip.at).with_step("run `mtactl show actions --automatic`")
    });
    findings.collect()
}

fn breaker_subject(tenant: &str, job: &str) -> String {
    match (tenant, job) {
        (_, "") => format!("tenant {tenant}"),
        ("", _) => format!("job {job}"),
        (_, _) => format!("job {job} of tenant {tenant}"),
    }
}

/// The senders that submit far more than usual, if this node is the collector.
pub(super) async fn unusual_senders(ports: &Ports) -> Vec<HealthFinding> {
    if ports.meta.leader(GroupId::ACCOUNTING) != Some(ports.meta.me()) {
        return Vec::new();
    }
    let listing = crate::senders::list(ports, Scope::Here, ListSendersRequest::default());
    let reply = tokio::time::timeout(SENDERS_TIMEOUT, Box::pin(listing)).await;
    let senders = reply.ok().and_then(Result::ok).unwrap_or_default().senders;
    let finding = |one: &Sender| {
        let finding =
            Kind::SenderUnusual.of(format!("{} {}", one.kind().name(), one.name), one.finding());
        let mark = if one.kind() == SenderKind::Client { "" } else { "`" };
        let step = format!("if it is spam: {mark}{}{mark}", one.next_step());
        finding.since(one.unusual_since_ms).with_step(&step)
    };
    let directory = crate::objects::commit::directory(ports);
    let created_at = |name: &str| Some(directory.get::<Tenant>(name)?.value.revision?.created_at);
    suspects(&senders, created_at).map(finding).collect()
}

/// The unusual senders that need a finding. A tenant's user or key stands for the tenant. A tenant
/// of less than a day has no usual rate yet, so only bounces or complaints make it a suspect.
fn suspects(
    all: &[Sender],
    created_at: impl Fn(&str) -> Option<u64>,
) -> impl Iterator<Item = &Sender> {
    const DAY_MS: u64 = 86_400_000;
    let is_tenant = |it: &Sender| it.kind() == SenderKind::Tenant;
    all.iter().filter(move |one| {
        let tenant = if is_tenant(one) { &one.name } else { &one.tenant };
        let is_new = created_at(tenant).is_some_and(|at| one.unusual_since_ms < at + DAY_MS);
        let mut own = all.iter().filter(|it| is_tenant(it) && it.name == *tenant).chain([*one]);
        let is_disliked = own.any(|it| it.complaints > 0 || it.bounced > Some(it.last_hour / 20));
        let stands_for_it = |it: &Sender| !is_tenant(it) && it.tenant == *tenant && it.is_unusual();
        (one.is_unusual() && !one.stopped)
            && (!is_new || is_disliked)
            && !(is_tenant(one) && all.iter().any(|it| stands_for_it(it) && !it.stopped))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_one_finding_and_a_new_tenants_healthy_one_is_none() {
        for (created_at, bounced, expected) in
            [(0, 0, "ann"), (1 << 40, 0, ""), (1 << 40, 9, "ann")]
        {
            let (tenant, bounced) = ("acme".to_owned(), Some(bounced));
            let base = Sender {
                unusual_since_ms: 1 << 40,
                last_hour: 99,
                bounced,
                tenant,
                ..Sender::default()
            };
            let all =
                [(SenderKind::Tenant, "acme"), (SenderKind::User, "ann")].map(|(kind, name)| {
                    Sender { kind: kind.into(), name: name.into(), ..base.clone() }
                });
            let names: String = suspects(&all, |_| Some(created_at)).map(|it| &*it.name).collect();
            assert_eq!(names, expected);
        }
    }
}
