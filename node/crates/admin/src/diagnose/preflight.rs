//! The `preflight` call: shows what would leave for a message, and checks it against the bulk sender
//! rules of Gmail, Yahoo and Outlook.
//!
//! Ingress composes the message and delivery signs it, with the code that they use for real mail.
//! The signatures are verified here and then withheld, so that the call cannot be used to get mail
//! signed.

mod call;
pub(super) mod deadline;
pub(super) mod dmarc;
pub(super) mod findings;
mod header;
mod outbound;
mod routes;
pub(super) mod sender_domains;
mod signatures;
pub(crate) mod sources;
mod unsubscribe;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_config::settings::DeliveryType;
use convoy_message::headers::Headers;
use convoy_proto::MAX_PREFLIGHT_BYTES;
use convoy_proto::admin as proto;
use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;

use self::call::{ADDRESSES_MAX, Call};
use self::deadline::UntilDeadline;
use self::findings::{Check, Finding, Report};
use self::outbound::Outbound;
use self::routes::Route;
use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::reply::refused;

/// The time for all DNS lookups of a call. Later ones count as failed.
const DNS_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of copies that are signed and checked concurrently.
const CONCURRENT_COPIES: usize = 4;

/// Limits the calls in progress, each of which holds several copies of its message.
static CALLS: Semaphore = Semaphore::const_new(4);

/// Checks a message for each recipient and each virtual MTA that could send it.
pub(crate) async fn check(
    ports: &Ports,
    request: proto::PreflightRequest,
) -> Result<proto::PreflightReply, Status> {
    if request.message.len() > MAX_PREFLIGHT_BYTES {
        return Err(refused(format_args!("the message has more than {MAX_PREFLIGHT_BYTES} bytes")));
    }
    commit::check_tenant(ports, &request.tenant)?;
    let busy = |_| Status::unavailable("too many preflight checks are running: try again");
    let _permit = CALLS.try_acquire().map_err(busy)?;
    let deadline = Instant::now() + DNS_TIMEOUT;
    let call = Call {
        ports,
        config: ports.runtime.config(),
        dns: Arc::new(UntilDeadline { dns: ports.runtime.fresh_resolver()?, deadline }),
        deadline,
        public_addresses: public_addresses(&request.public_addresses)?,
    };
    let routes = routes::find(&call, request).await?;
    let checks: Vec<_> = routes.iter().map(|route| check_copy(&call, route)).collect();
    let mut checked = stream::iter(checks).buffered(CONCURRENT_COPIES);
    let (mut report, mut reply) = (Report::default(), proto::PreflightReply::default());
    for route in &routes {
        let (copy, findings) = checked.next().await.expect("each route has a check")?;
        report.add(&route.queue, route.provider, findings);
        reply.copies.push(copy);
        route.message.sender_field.unwrap_or_default().clone_into(&mut reply.sender_field);
    }
    reply.findings = report.finish();
    reply.status = reply.findings.iter().map(|finding| finding.status).max().unwrap_or_default();
    Ok(reply)
}

fn public_addresses(texts: &[String]) -> Result<Vec<IpAddr>, Status> {
    if texts.len() > ADDRESSES_MAX {
        return Err(refused(format_args!("give at most {ADDRESSES_MAX} public addresses")));
    }
    let parse = |text: &String| match text.parse::<IpAddr>() {
        Ok(address) if sources::is_public(address.to_canonical()) => Ok(address.to_canonical()),
        Ok(_) => Err(refused(format_args!(
            "`{text}` is not a public address: give the address that receivers see"
        ))),
        Err(_) => Err(refused(format_args!("`{text}` is not an IP address"))),
    };
    texts.iter().map(parse).collect()
}

async fn check_copy(
    call: &Call<'_>,
    route: &Route,
) -> Result<(proto::PreflightCopy, Vec<Finding>), Status> {
    let queue = &route.queue;
    let settings = call.config.queue(&queue.domain, &queue.vmta);
    let mut copy = proto::PreflightCopy {
        recipient: route.recipient.clone(),
        queue: queue.to_string(),
        ..Default::default()
    };
    if settings.delivery_type != DeliveryType::Smtp {
        let detail = "the queue does not send mail by SMTP, so nothing was checked";
        return Ok((copy, vec![Check::Delivery.unknown(detail, "set `type smtp` in <domain>")]));
    }
    let preview = call.ports.delivery.preview_message(route.message.clone(), queue).await;
    let preview = preview.ok_or_else(|| Status::internal("the message could not be prepared"))?;
    let headers = Headers::parse(&preview.message);
    let outbound = Outbound { call, route, settings: &settings, preview: &preview, headers };
    let mut findings = Vec::new();
    let signatures = signatures::check(&outbound, &mut findings).await?;
    let sources = sources::check(&outbound, &mut findings).await?;
    copy.sender = preview.sender.to_string();
    copy.bytes = preview.message.len() as u64;
    copy.header = signatures::shown_header(&outbound.headers, preview.signatures);
    copy.signatures = signatures.iter().map(signatures::Verified::describe).collect();
    dmarc::check(&outbound, (&sources, &signatures), &mut copy, &mut findings).await;
    sender_domains::check(&outbound, &sources, &mut findings).await;
    findings.extend(header::check(&outbound.headers));
    findings.push(tls(&settings));
    findings.push(unsubscribe::check(&outbound, &signatures));
    Ok((copy, findings))
}

/// Judges TLS by the settings. The providers' MX hosts offer STARTTLS, and no connection is made.
fn tls(settings: &DomainSettings) -> Finding {
    if !settings.smtp_hosts.is_empty() {
        let detail = "a smart host (smtp-hosts) makes the connection to the provider";
        Check::Tls.unknown(detail, "make sure that the smart host uses STARTTLS")
    } else if settings.may_use_tls() {
        Check::Tls.pass("the queue uses TLS if the server offers it")
    } else {
        Check::Tls.fail("the queue sends in plaintext", "set `use-starttls yes` in <domain>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_receivers_cannot_see_is_refused() {
        let private = "10.0.0.1 ::ffff:192.168.0.1 100.64.0.1 fd00::1 127.0.0.1 fe80::1 0.0.0.0";
        for text in private.split(' ') {
            let error = public_addresses(&[text.to_owned()]).unwrap_err();
            assert!(error.message().contains("not a public address"), "{text}");
        }
        let public = ["192.0.2.1", "100.128.0.1", "2001:db8::1"].map(str::to_owned);
        assert_eq!(public_addresses(&public).unwrap().len(), 3);
    }
}
