//! The calls behind `mtactl wave`, which show, begin and end holds on failing mail (waves).
//!
//! They only read and change the holds in the meta group. Delivery on each node notices the change
//! and acts on it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_proto::backlog::{
    ConfirmWavesRequest, HoldReplyRequest, ListWavesReply, WaveChangeReply,
};
use convoy_proto::waves::{EndCause, Wave, WaveScope, WaveState};
use convoy_state::api::put_wave;
use convoy_state::meta::model::Cluster;
use futures_util::future::join_all;
use tonic::Status;

use crate::actions::{Arguments, Summary, Words, changed};
use crate::objects::commit::check_tenant;
use crate::ports::Ports;
use crate::rpc::applied::APPLY_TIMEOUT;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{not_recorded, refused};
use crate::tls::mta_sts_tlsrpt;

/// The limits of a hold. The protocol documents them.
const MAX_TEXT_BYTES: usize = 200;
const MAX_HOLD_DAYS: u64 = 7;
const MAX_DOMAIN_BYTES: usize = 253;
/// How often a change is proposed while delivery changes the same row.
const MAX_PROPOSALS: usize = 8;

impl Arguments for ConfirmWavesRequest {
    fn add_to(&self, words: Words) -> Words {
        words.word(&self.target)
    }
}

impl Arguments for HoldReplyRequest {
    fn add_to(&self, words: Words) -> Words {
        let words = words.word(&self.provider).job_tenant(self.tenant.as_deref());
        words.option("reply", &self.text).duration("for", self.duration_ms)
    }
}

impl Summary for WaveChangeReply {
    fn summary(&self) -> String {
        changed(self.changed)
    }
}

pub(crate) fn rows(ports: &Ports) -> Arc<Vec<Wave>> {
    Arc::clone(ports.meta.cluster().borrow().waves())
}

/// The active waves, the latest first. A trial has shown nothing yet, and a held node has a finding
/// of its own, so those are left out.
pub(crate) fn active(ports: &Ports) -> Vec<Wave> {
    let now_ms = Timestamp::now().as_millis();
    let is_shown = |it: &&Wave| it.is_active(now_ms) && !it.is_trial && it.node().is_none();
    rows(ports).iter().rev().filter(is_shown).cloned().collect()
}

/// A wave that has reached its end is expired, even if its row does not say so yet.
fn current(mut wave: Wave) -> Wave {
    if wave.state() == WaveState::Active && !wave.is_active(Timestamp::now().as_millis()) {
        wave.set_state(WaveState::Expired);
        wave.ended_at = wave.ends_at;
    }
    wave
}

fn find(ports: &Ports, id: u64) -> Result<Wave, Status> {
    let wave = rows(ports).iter().find(|wave| wave.id == id).cloned().map(current);
    wave.ok_or_else(|| Status::not_found(format!("there is no wave {id}: see mtactl wave list")))
}

pub(crate) fn list(ports: &Ports) -> ListWavesReply {
    let mut waves: Vec<_> = rows(ports).iter().cloned().map(current).collect();
    waves.sort_by_key(|wave| Reverse((wave.state() == WaveState::Active, wave.id)));
    let refusal = check_enabled(ports, Scope::Everywhere).err();
    let unavailable = refusal.map(|status| status.message().to_owned()).unwrap_or_default();
    ListWavesReply { waves, unavailable }
}

/// Returns the longest duration of a wave.
fn check_enabled(ports: &Ports, scope: Scope) -> Result<Duration, Status> {
    if scope == Scope::Here {
        return Err(refused("all nodes share the waves of refusals: leave out --local"));
    }
    ports.runtime.config().refusal_waves().ok_or_else(|| {
        Status::failed_precondition(
            "only nodes and floating addresses are held without `hold-failing-mail yes`",
        )
    })
}

/// Ends the named waves. Unless they are `released`, their mail bounces if it is refused again. A
/// hold on a node or source address is always only released.
pub(crate) async fn end(
    ports: &Ports,
    scope: Scope,
    request: &ConfirmWavesRequest,
    released: bool,
) -> Result<WaveChangeReply, Status> {
    // Nodes and floating addresses are held under any settings.
    if scope == Scope::Here || rows(ports).iter().all(|it| it.origin().is_none()) {
        check_enabled(ports, scope)?;
    }
    let ids = match request.target.parse::<u64>() {
        Ok(id) => vec![id],
        Err(_) => {
            let named = scopes(ports, &request.target).await?;
            let is_named = |wave: &&Wave| named.iter().any(|one| concerns(wave, one));
            active(ports).iter().filter(is_named).map(|wave| wave.id).collect()
        }
    };
    let mut reply = WaveChangeReply::default();
    for id in ids {
        let (state, ended_at) = (i32::from(WaveState::Confirmed), Timestamp::now().as_millis());
        let ended = |wave: Wave| match released || wave.origin().is_some() {
            true => wave.recovered(EndCause::Released, ended_at),
            false => Wave { state, ended_at, refuses_all: false, ..wave },
        };
        reply.changed |= update(ports, id, ended).await?;
        reply.waves.push(find(ports, id)?);
    }
    Ok(reply)
}

/// Whether the wave concerns some of the mail to the provider and domain of `named`.
fn concerns(wave: &Wave, named: &WaveScope) -> bool {
    wave.scope.as_ref().is_some_and(|own| {
        own.provider == named.provider
            && (own.domain.is_empty() || named.domain.is_empty() || own.domain == named.domain)
            || !own.is_origin() && wave.domains.contains(&named.provider)
    })
}

pub(crate) async fn hold(
    ports: &Ports,
    scope: Scope,
    request: &HoldReplyRequest,
    author: &str,
) -> Result<WaveChangeReply, Status> {
    let hold = new_hold(request, check_enabled(ports, scope)?, author)?;
    check_tenant(ports, request.tenant.as_deref().unwrap_or_default())?;
    let (mut reply, ends_at) = (WaveChangeReply::default(), hold.ends_at);
    for named in scopes(ports, &request.provider).await? {
        let scope = Some(WaveScope { tenant: request.tenant.clone(), ..named });
        let known = active(ports)
            .iter()
            .find(|it| it.scope == scope && it.text == hold.text)
            .map(|it| it.id);
        let (id, is_changed) = match known {
            Some(id) if request.duration_ms == 0 => (id, false),
            Some(id) => (id, update(ports, id, |wave| Wave { ends_at, ..wave }).await?),
            None => (create(ports, Wave { scope, ..hold.clone() }).await?, true),
        };
        reply.changed |= is_changed;
        reply.waves.push(find(ports, id)?);
    }
    Ok(reply)
}

/// The row for a request, without its scope.
fn new_hold(request: &HoldReplyRequest, longest: Duration, author: &str) -> Result<Wave, Status> {
    let text = request.text.trim();
    if text.is_empty() || text.len() > MAX_TEXT_BYTES || text.contains(char::is_control) {
        return Err(refused(format!("give 1 to {MAX_TEXT_BYTES} bytes of one line of the reply")));
    }
    let duration = match request.duration_ms {
        0 => longest,
        ms if ms <= MAX_HOLD_DAYS * 86_400_000 => Duration::from_millis(ms),
        _ => return Err(refused(format!("a hold lasts at most {MAX_HOLD_DAYS} days"))),
    };
    let now = Timestamp::now();
    Ok(Wave {
        text: text.to_lowercase(),
        reply: text.to_owned(),
        evidence: format!("held by {author}"),
        first_refused_at: now.as_millis(),
        started_at: now.as_millis(),
        ends_at: (now + duration).as_millis(),
        withdrawn: Some(0),
        ..Wave::default()
    })
}

/// The mail of a provider or a recipient domain. A domain has several scopes if the virtual MTAs
/// put its mail into the queues of different providers.
async fn scopes(ports: &Ports, name: &str) -> Result<Vec<WaveScope>, Status> {
    if name.len() > MAX_DOMAIN_BYTES || name.contains(['/', '@', '*', ' ', '{']) {
        return Err(refused("name one provider or recipient domain, without a virtual MTA or *"));
    }
    let (name, config) = (mta_sts_tlsrpt::domain(name)?, ports.runtime.config());
    let queue = |vmta: String| QueueName { domain: name.clone(), vmta };
    // The first lookup fills the cache for the others.
    let first = ports.delivery.home(queue(DEFAULT_VMTA.to_owned())).await;
    let others: Vec<_> =
        config.vmtas.keys().map(|it| ports.delivery.home(queue(it.clone()))).collect();
    let homes = join_all(others).await.into_iter().chain([first]);
    let providers: BTreeSet<_> = homes.map(|home| home.domain).collect();
    let scope = |provider: String| {
        let domain = if provider == name { String::new() } else { name.clone() };
        WaveScope { provider, domain, ..WaveScope::default() }
    };
    Ok(providers.into_iter().map(scope).collect())
}

async fn create(ports: &Ports, wave: Wave) -> Result<u64, Status> {
    let Some(id) = put_wave(ports.meta.as_ref(), wave).await.map_err(not_recorded)? else {
        return Err(Status::resource_exhausted("too many waves are active: see mtactl wave list"));
    };
    await_change(ports, id, None).await?;
    Ok(id)
}

/// Changes a wave unless it has ended, and says whether it did.
async fn update(ports: &Ports, id: u64, edit: impl Fn(Wave) -> Wave) -> Result<bool, Status> {
    for _ in 0..MAX_PROPOSALS {
        let wave = find(ports, id)?;
        if wave.state() != WaveState::Active {
            return Ok(false);
        }
        let revision = wave.revision;
        let stored = put_wave(ports.meta.as_ref(), edit(wave)).await.map_err(not_recorded)?;
        await_change(ports, id, Some(revision)).await?;
        if stored.is_some() {
            return Ok(true);
        }
    }
    Err(Status::aborted(format!("wave {id} keeps changing: repeat the command")))
}

/// Waits until this node's row of a wave no longer has the revision `old`, which is `None` for a
/// new wave.
async fn await_change(ports: &Ports, id: u64, old: Option<u64>) -> Result<(), Status> {
    let mut cluster = ports.meta.cluster();
    let has_changed = |cluster: &Arc<Cluster>| {
        cluster.waves().iter().find(|wave| wave.id == id).map(|wave| wave.revision) != old
    };
    let reached = async { cluster.wait_for(has_changed).await.is_ok() };
    match tokio::time::timeout(APPLY_TIMEOUT, reached).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(Status::unavailable(format!(
            "this node has not applied the last change of wave {id} yet: see mtactl wave list"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;

    use super::*;
    use crate::testing::{FakeMetaGroup, MetaHandle, Runtime, ports};

    fn node(setting: &str, level: u32) -> Ports {
        let config = Config::from_text(&format!("hold-refusal-waves {setting}\n")).unwrap();
        let ports = ports(Arc::new(Runtime::new(config)));
        let board = Arc::new(FakeMetaGroup::default());
        board.edit(|cluster| cluster.level = level);
        Ports { meta: Arc::new(MetaHandle { me: ports.meta.me(), board }), ..ports }
    }

    #[tokio::test]
    async fn a_hold_that_cannot_work_is_refused_with_the_reason() {
        for (setting, level, provider, text, duration_ms, expected) in [
            ("no", 5, "a.example", "x", 0, "hold-failing-mail yes"),
            ("yes", 5, "a.example/v", "x", 0, "name one provider"),
            ("yes", 5, "*", "x", 0, "name one provider"),
            ("yes", 5, "a.example", " ", 0, "one line"),
            ("yes", 5, "a.example", "x\ny", 0, "one line"),
            ("yes", 5, "a.example", "x", u64::MAX, "at most 7 days"),
        ] {
            let (provider, text) = (provider.to_owned(), text.to_owned());
            let request = HoldReplyRequest { provider, text, tenant: None, duration_ms };
            let result = hold(&node(setting, level), Scope::Everywhere, &request, "anna").await;
            let status = result.unwrap_err();
            assert!(status.message().contains(expected), "{status}");
        }
    }

    #[tokio::test]
    async fn a_domain_selects_the_waves_of_its_rollup_but_not_those_of_other_domains() {
        let waves = ["", "firm.example", "other.example"].map(|domain| {
            let (provider, domain) = ("big.rollup".to_owned(), domain.to_owned());
            Wave {
                scope: Some(WaveScope { provider, domain, ..WaveScope::default() }),
                ..Wave::default()
            }
        });
        for (name, expected) in [
            ("Firm.Example", [true, true, false]),
            ("big.rollup", [true; 3]),
            ("a.example", [false; 3]),
        ] {
            let named = scopes(&node("yes", 5), name).await.unwrap();
            assert_eq!(waves.each_ref().map(|wave| concerns(wave, &named[0])), expected, "{name}");
        }
    }
}
