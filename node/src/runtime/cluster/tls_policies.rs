//! Wiring of the cluster-wide state for outbound TLS: the MTA-STS policy cache, and the counters
//! and sender for TLS reports.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::ports::{Refusal, TlsPort};
use convoy_cluster::tls::mta_sts::{self, StsCache};
use convoy_cluster::tls::tlsrpt::counter::Counter;
use convoy_cluster::tls::tlsrpt::sender::{self, ReportSender};
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_http::client::HttpsClient;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_state::watchdog::{Affects, Watchdog};
use convoy_store::Queue;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::warn;

/// How long shutdown waits for the TLS report counters to be flushed.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The MTA-STS policy cache, the TLS report counters and the report sender.
pub(crate) struct TlsServices {
    /// The MTA-STS policies that delivery looks up.
    pub(crate) policies: Arc<StsCache>,
    /// The counters to which delivery reports the TLS result of each session.
    pub(crate) counter: Arc<Counter>,
    report_sender: Arc<ReportSender>,
}

impl TlsServices {
    /// Creates the components for use by delivery, without starting their tasks.
    pub(crate) fn new(
        queue: &Arc<Queue>,
        dns: &Arc<dyn Resolve>,
        config: &Arc<ArcSwap<Config>>,
        runtime: &Handle,
    ) -> Arc<Self> {
        let web = Arc::new(HttpsClient::new(Arc::clone(dns)));
        let policies = StsCache::new(mta_sts::StsCacheDeps {
            meta: queue.clone(),
            dns: Arc::clone(dns),
            web: Arc::clone(&web),
            config: Arc::clone(config),
            runtime: runtime.clone(),
        });
        let counter = Counter::new(queue.clone(), Arc::clone(config));
        let report_sender = ReportSender::new(sender::ReportSenderDeps {
            meta: queue.clone(),
            inbox: queue.clone(),
            inspect: queue.clone(),
            dns: Arc::clone(dns),
            web,
            config: Arc::clone(config),
        });
        Arc::new(Self { policies, counter, report_sender })
    }

    /// Starts the tasks that refresh policies, flush counters and send reports.
    pub(crate) fn spawn_tasks(&self, runtime: &Handle, watchdog: &Watchdog) -> Vec<JoinHandle<()>> {
        let refreshing = Arc::clone(&self.policies).renew();
        let reporting = Arc::clone(&self.report_sender).run();
        vec![
            runtime.spawn(watchdog.watch("MTA-STS refresh", Affects::META, refreshing)),
            runtime.spawn(Arc::clone(&self.counter).run()),
            runtime.spawn(watchdog.watch("TLS report sender", Affects::META, reporting)),
        ]
    }

    /// Flushes the counts of the last sessions.
    pub(crate) async fn flush(&self) {
        if tokio::time::timeout(FINAL_FLUSH_TIMEOUT, self.counter.tell()).await.is_err() {
            warn!("timed out flushing the TLS report counters, the latest counts are lost");
        }
    }
}

/// Adapter that implements the admin service's MTA-STS and TLS report operations.
pub(crate) struct TlsAdapter(pub(crate) Arc<TlsServices>);

impl TlsPort for TlsAdapter {
    fn refresh_policy(&self, domain: String) -> BoxFuture<'_, Result<Option<StsPolicy>, Refusal>> {
        async move {
            let policies = &self.0.policies;
            match policies.refresh(&domain).await {
                Ok(Some(policy)) => Ok(Some(mta_sts::to_stored(&domain, &policy))),
                Ok(None) => Ok(None),
                Err(error) => Err(Refusal::Failed(error.to_string())),
            }
        }
        .boxed()
    }

    fn preview_report(&self, day: u32, domain: String) -> BoxFuture<'_, Result<String, Refusal>> {
        async move {
            // Flush first, so that the preview includes this node's latest counts.
            self.0.counter.tell().await;
            let preview = self.0.report_sender.preview(day, &domain).await;
            preview.map_err(|none| Refusal::Refused(none.to_string()))
        }
        .boxed()
    }
}
