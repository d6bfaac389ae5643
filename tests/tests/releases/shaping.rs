//! Makes adaptive shaping create controllers and postpone mail. Each provider is a subdomain of
//! `shaped.test`.

use anyhow::{Context, Result};
use convoy_tests::client::submit;
use convoy_tests::node::eventually;
use convoy_tests::provider::SLOW_DOWN;
use convoy_tests::sink::Behaviour;
use serde_json::Value;

use crate::customer::Access;
use crate::{items, words};

/// The shared configuration of the providers.
pub(crate) const CONFIG: &str = "<domain *.shaped.test>\n adaptive-shaping yes\n \
    adaptive-interval 2s\n retry-after 1h\n retry-recipients-after 1h\n \
    max-rcpt-per-transaction 1\n</domain>\n";
/// The number of recipients that [`postpone`] submits.
pub(crate) const BACKLOG: usize = 40;
const SENDER_DOMAIN: &str = "bad.test";
const SENDER_REPLY: &str = "451 4.7.28 Gmail has detected an unusual rate of mail originating \
    from your DKIM domain [bad.test 15]";

/// Whose mail a provider throttles.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    Address,
    /// The sender domain `bad.test`. Such a controller needs format 3.
    Sender,
}

impl Scope {
    /// The beginning of the recipients that are throttled.
    const fn local_part(self) -> &'static str {
        match self {
            Self::Address => "slow-address",
            Self::Sender => "slow-sender",
        }
    }

    /// The controllers of this scope in the output of `show shaping`.
    pub(crate) fn controllers(self, shown: &Value) -> impl Iterator<Item = &Value> {
        items(match self {
            Self::Address => &shown["controller"],
            Self::Sender => &shown["scopedController"],
        })
    }
}

/// Makes a sink throttle the recipients that [`learn`] submits.
pub(crate) fn throttling(behaviour: Behaviour) -> Behaviour {
    behaviour
        .answering(Scope::Address.local_part(), SLOW_DOWN)
        .answering(Scope::Sender.local_part(), SENDER_REPLY)
}

async fn send(node: &Access<'_>, local_part: &str, provider: &str, count: usize) -> Result<()> {
    let text = format!("From: news@{SENDER_DOMAIN}\nSubject: x\n\nhello");
    for n in 0..count {
        submit(node.node.listeners[0], &[&format!("{local_part}{n}@{provider}")], &text).await?;
    }
    Ok(())
}

/// Sends mail that the provider throttles until it has a controller. Then fixes the controller at
/// one recipient per hour, and deletes that mail.
pub(crate) async fn learn(node: &Access<'_>, provider: &str, scope: Scope) -> Result<()> {
    send(node, scope.local_part(), provider, 10).await?;
    eventually(&format!("a controller of scope {scope:?} at {provider}"), async || {
        let shown = node.json(&["show", "shaping", provider]).await.ok()?;
        (scope.controllers(&shown).count() > 0).then_some(())
    })
    .await?;
    let which = match scope {
        Scope::Address => String::new(),
        Scope::Sender => format!("--sender {SENDER_DOMAIN}"),
    };
    node.mtactl(&words(&format!("set shaping {provider} {which} --msg-rate 1/h"))).await?;
    delete_queues(node, &format!("{provider}/*")).await
}

/// Deletes mail. If a partition changes its leader meanwhile, the command asks to be repeated.
pub(crate) async fn delete_queues(node: &Access<'_>, pattern: &str) -> Result<()> {
    let attempt = async || match node.mtactl(&["delete", "--queue", pattern]).await {
        Err(error) if error.to_string().contains("the same leader throughout") => None,
        result => Some(result),
    };
    eventually("a deletion with stable leaders", attempt).await?.map(drop)
}

/// Submits a backlog behind the sender's controller, and waits until some of it is postponed.
pub(crate) async fn postpone(node: &Access<'_>, provider: &str) -> Result<()> {
    send(node, "backlog", provider, BACKLOG).await?;
    wait_until_postponed(node, provider).await
}

/// Waits until the sender's controller holds back at least half of the backlog.
pub(crate) async fn wait_until_postponed(node: &Access<'_>, provider: &str) -> Result<()> {
    let reason = format!("adaptive shaping of sender domain {SENDER_DOMAIN}");
    let is_postponed = |row: &&Value| row["waitingFor"].to_string().contains(&reason);
    let mut last = Value::Null;
    let waited = eventually("postponed mail", async || {
        last = node.json(&["list", "--queue", &format!("{provider}/*")]).await.ok()?;
        (items(&last["recipient"]).filter(is_postponed).count() >= BACKLOG / 2).then_some(())
    });
    waited.await.with_context(|| last.to_string())
}
