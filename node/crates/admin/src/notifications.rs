//! Notifications of findings by mail and HTTP, and the gRPC service behind `mtactl notify`.
//!
//! Every node follows the findings for each target, and the meta group's leader sends. That group
//! stores what each target has accepted, so the next leader continues there.

mod mailbox;
mod notifier;
mod render;
mod sender;
pub(crate) mod silences;
mod tracker;

use std::sync::Arc;

use convoy_config::model::notify::{Channel, Target};
use convoy_proto::admin::{HealthFinding, HealthLevel};
use convoy_proto::finding::Kind;
use convoy_proto::notifications::{ShowReply, TargetStatus, TestReply, TestRequest};
use futures_util::future::join_all;
use tonic::Status;

pub use self::notifier::RenewFindings;
pub(crate) use self::render::subject_label;
use self::sender::Sender;
pub use self::sender::{SEND_TIMEOUT, Transport};
use self::tracker::Notification;
use crate::actions::{Arguments, Summary, Words};
use crate::ports::Ports;

/// The `Notifications` service of a node.
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    sender: Sender,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub fn new(ports: Arc<Ports>, transport: Arc<dyn Transport>) -> Self {
        Self { sender: Sender { ports: Arc::clone(&ports), transport }, ports }
    }

    /// Notifies the configured targets, until the future is dropped.
    pub fn notify(&self, renew: RenewFindings) -> impl Future<Output = ()> + use<> {
        notifier::run(self.sender.clone(), renew)
    }

    pub(crate) async fn send_test(&self) -> Result<TestReply, Status> {
        let config = self.ports.runtime.config();
        if config.notify.is_empty() {
            return Err(Status::failed_precondition(
                "there is no target: add a line such as `notify mail ops@example.com` to the \
                 configuration",
            ));
        }
        let finding = HealthFinding {
            name: "Test".to_owned(),
            level: HealthLevel::Warning.into(),
            evidence: "an operator ran mtactl notify test; no action is needed".to_owned(),
            since_ms: self.ports.meta.now().0,
            ..HealthFinding::default()
        };
        let test = Notification { begun: vec![finding], ..Notification::default() };
        let sending: Vec<_> = config.notify.iter().map(|to| self.sender.send(to, &test)).collect();
        let errors = join_all(sending).await.into_iter().map(|it| it.err().map(|it| it.text));
        let results = config.notify.iter().zip(errors);
        let targets = results.map(|(to, error)| status(to, error.unwrap_or_default())).collect();
        Ok(TestReply { targets })
    }
}

impl Arguments for TestRequest {
    fn add_to(&self, words: Words) -> Words {
        words
    }
}

impl Summary for TestReply {
    fn summary(&self) -> String {
        let sent = self.targets.iter().filter(|target| target.error.is_empty()).count();
        format!("sent to {sent} of {} targets", self.targets.len())
    }
}

fn status(target: &Target, error: String) -> TargetStatus {
    let is_mail = matches!(target.channel, Channel::Mail(_));
    TargetStatus { name: target.name.clone(), error, is_mail, hides_bounces: false }
}

pub(crate) fn show(ports: &Ports) -> ShowReply {
    let config = ports.runtime.config();
    let targets = config.notify.iter().map(|to| {
        let status = status(to, notifier::stored(ports, to).error);
        TargetStatus { hides_bounces: status.is_mail && !mailbox::has_history(ports), ..status }
    });
    ShowReply { targets: targets.collect(), silences: silences::active(ports) }
}

/// A finding for each target that its notifications do not reach.
pub(crate) fn findings(ports: &Ports) -> Vec<HealthFinding> {
    let finding = |TargetStatus { name, error, .. }| {
        let evidence = format!("notifications to target {name} fail: {error}");
        let step = "repair the target, and run `mtactl notify test`";
        Kind::NotificationFailing.of(name, evidence).with_step(step)
    };
    show(ports).targets.into_iter().filter(|it| !it.error.is_empty()).map(finding).collect()
}
