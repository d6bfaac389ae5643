//! The `Erasures` service behind `mtactl erase`, which removes a person's mail address from the
//! data of all nodes.
//!
//! The address appears neither in the service's replies nor in its entries in the action log, which
//! would store it again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_config::text::visible;
use convoy_proto::admin::Missing;
use convoy_proto::erasure::erasures_client::ErasuresClient;
use convoy_proto::erasure::{EraseReply, EraseRequest, EraseStep, Findings, StepResult, Subject};
use convoy_state::api::{Erase, ErasureStep, Withdraw};
use convoy_state::erasure::{self, Owned, Person};
use convoy_state::meta::suppression::normalise;
use convoy_state::model::Target;
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use crate::actions::Action;
use crate::objects::commit::check_tenant;
use crate::ports::Ports;
use crate::ports::samples::Samples;
use crate::rpc::caller::{self, Accepted};
use crate::rpc::fan_out::{self, Connection, Scope};
use crate::rpc::reply::{Reply, refused};

/// How long another node may take for a step. It reads every queued body.
const STEP_DEADLINE: Duration = Duration::from_secs(6 * 3600);
/// How long a group is given to make its new leader known, and how often a step is then repeated.
const ELECTION_TIME: Duration = Duration::from_secs(2);
const MAX_REPETITIONS: u32 = 3;
const MAX_ADDRESSES: usize = 10_000;
/// How long a node keeps an indexed list for the next step of its erasure.
const KEEP_LIST: Duration = Duration::from_secs(30);

const FAILED: &str = "the erasure has failed: repeat it";
const OUT_OF_REACH: [&str; 6] = [
    "accounting files, and the batches that an <acct-file> has yet to post",
    "log files, backups, exported mail and pickup directories",
    "what webhooks, pipes, readers of events and receiving servers already have",
    "job ids, user names and the authors of actions",
    "the key of a row in RocksDB's MANIFEST file, until the node restarts",
    "mail and reports that arrive later, and a delivery that is in progress",
];
const SILENT_NODE: &str = "the recent errors in the memory of a node that did not answer: repeat \
    the erasure when it is back, unless it has restarted";
const OUT_OF_A_TENANTS_REACH: [&str; 4] = [
    "the data of other tenants and of the operator, such as the global suppression list",
    "a queued DSN to a sender without VERP, which belongs to no tenant and is not counted",
    "records of the event stream without the field `tenant`, which is not a default field: only \
     an erasure without a tenant covers them",
    "stored replies that explain a queue's delay or an automatic action: only an erasure without \
     a tenant covers them",
];

const TOO_MANY_SENDERS: &str = "the DSNs to some VERP senders, because the tenant has too many: \
    only an erasure without a tenant covers them";
const OUT_OF_A_KEYS_REACH: &str = "submitted senders, the commands of operators, and an address \
    for which the tenant has no queued mail, event or suppression entry";

/// The service of a node's admin API that erases a person.
#[derive(Clone)]
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    store: Arc<dyn Erase>,
    /// A node directs one erasure at a time, in the order of arrival. The gate lets one of each
    /// tenant wait for this lock, and `operators` one of all operators.
    turn: Arc<Mutex<()>>,
    operators: Arc<Mutex<()>>,
    /// The list that was indexed last.
    recent: Arc<Mutex<Option<Arc<Person>>>>,
}

impl Service {
    /// Creates the service on top of `ports` and the node's store.
    #[must_use]
    pub fn new(ports: Arc<Ports>, store: Arc<dyn Erase>) -> Self {
        Self {
            ports,
            store,
            turn: Arc::default(),
            operators: Arc::default(),
            recent: Arc::default(),
        }
    }

    async fn person(
        &self,
        subject: Subject,
        read: fn(&Subject) -> Result<Person, Status>,
    ) -> Result<Arc<Person>, Status> {
        let checking = tokio::task::spawn_blocking(move || read(&subject).map(Arc::new));
        checking.await.map_err(|_| Status::internal(FAILED))?
    }

    /// The person of a checked subject. The steps of an erasure share one index of its list.
    async fn indexed(&self, subject: Subject) -> Result<Arc<Person>, Status> {
        let recent = self.recent.lock().await.clone();
        if let Some(person) = recent.and_then(|it| it.reused_for(&subject)) {
            return Ok(Arc::new(person));
        }
        let person = self.person(subject, normalised).await?;
        if person.subject().addresses.len() > 1 {
            *self.recent.lock().await = Some(Arc::clone(&person));
            let (recent, own) = (Arc::clone(&self.recent), Arc::downgrade(&person));
            tokio::spawn(async move {
                tokio::time::sleep(KEEP_LIST).await;
                let mut recent = recent.lock().await;
                drop(recent.take_if(|it| own.ptr_eq(&Arc::downgrade(it))));
            });
        }
        Ok(person)
    }

    /// The person with a changed subject, which usually has the same list.
    async fn changed(&self, person: &Person, subject: Subject) -> Result<Arc<Person>, Status> {
        match person.reused_for(&subject) {
            Some(person) => Ok(Arc::new(person)),
            None => self.indexed(subject).await,
        }
    }

    /// Runs a step on this node. Its memory follows the partitions, whose mail would fill it again,
    /// and precedes the other groups, to which it passes evidence.
    async fn here(&self, person: Arc<Person>, step: ErasureStep) -> StepResult {
        let delivery = Arc::clone(&self.ports.delivery);
        let withdraw: Withdraw = Arc::new(move |targets: &[Target]| delivery.withdraw(targets));
        let mut result = self.store.erase(Arc::clone(&person), step, withdraw).await;
        if step.partitions {
            let has_deleted = result.findings.as_ref().is_some_and(|it| it.queued_recipients > 0);
            if !step.dry_run && (has_deleted || !person.subject().by_tenant) {
                *self.ports.monitor.samples.lock() = Samples::default();
            }
            let delivery = Arc::clone(&self.ports.delivery);
            let erasing =
                tokio::task::spawn_blocking(move || delivery.erase(&person, step.dry_run));
            match erasing.await {
                Ok(count) => result.findings.get_or_insert_default().recent_errors = count,
                Err(_aborted) => result.memory_left = true,
            }
        }
        result
    }

    /// Runs a step on all nodes once. Returns their results, and the nodes that have not answered.
    async fn attempt(
        &self,
        person: &Arc<Person>,
        step: ErasureStep,
    ) -> (Vec<(NodeId, StepResult)>, Vec<Missing>) {
        let ErasureStep { partitions, find_recipients, dry_run } = step;
        let request = Some(EraseRequest { subject: Some(person.subject().clone()), dry_run });
        let call = move |connection: Connection| {
            let step = EraseStep { request: request.clone(), partitions, find_recipients };
            async move {
                let reply = ErasuresClient::new(connection).erase_here(step).await;
                reply.map(Response::into_inner)
            }
        };
        let own = Box::pin(self.here(Arc::clone(person), step));
        let others = fan_out::call_service(&self.ports, Scope::Everywhere, STEP_DEADLINE, call);
        // A node that does not answer leaves a group unfinished only if no other node leads it.
        let (own, (mut results, missing)) = tokio::join!(own, Box::pin(others));
        results.insert(0, (self.ports.meta.me(), own));
        (results, missing)
    }

    /// Runs a step on all nodes, and returns what it has found to be the tenant's. Leaders move in
    /// a healthy cluster too, so the step is repeated if an unfinished group has a new one.
    async fn step(&self, person: &Arc<Person>, step: ErasureStep, reply: &mut EraseReply) -> Owned {
        let (meta, mut repetitions) = (&self.ports.meta, 0..MAX_REPETITIONS);
        let (results, missing) = loop {
            let groups = Vec::from_iter(meta.cluster().borrow().placement.keys().copied());
            let leaders = Vec::from_iter(groups.into_iter().map(|it| (it, meta.leader(it))));
            let (results, missing) = Box::pin(self.attempt(person, step)).await;
            let left = unfinished(&results);
            if left.is_empty() || repetitions.next().is_none() {
                break (results, missing);
            }
            tokio::time::sleep(ELECTION_TIME).await;
            // A node that has just been elected does not begin the group's work.
            let has_skipped = |node: NodeId, group: &GroupId| {
                results.iter().any(|(it, of)| *it == node && !of.causes.contains_key(&group.0))
            };
            let has_moved = |(group, old): &(GroupId, Option<NodeId>)| {
                let is_new = |it: NodeId| Some(it) != *old || has_skipped(it, group);
                left.contains(&group.0) && meta.leader(*group).is_some_and(is_new)
            };
            if !leaders.iter().any(has_moved) {
                break (results, missing);
            }
            // The next attempt counts again whatever this one has not removed.
            for found in results.into_iter().filter_map(|it| it.1.findings) {
                let kept_ids = Vec::new();
                let removed = Findings { kept_messages: 0, kept_settings: 0, kept_ids, ..found };
                if !step.dry_run {
                    erasure::add(reply.findings.get_or_insert_default(), removed);
                }
            }
        };
        if step.partitions && !missing.is_empty() {
            reply.out_of_reach.push(SILENT_NODE.to_owned());
        }
        let mut found = Owned::default();
        for (_, result) in &results {
            let recipients = result.recipients.iter().cloned().collect();
            let verp_senders = result.verp_senders.iter().cloned().collect();
            found.add(Owned { recipients, verp_senders });
        }
        add_step(reply, results, &missing);
        found
    }

    async fn everywhere(
        &self,
        request: EraseRequest,
        is_tenant: bool,
    ) -> Result<EraseReply, Status> {
        let mut subject = request.subject.unwrap_or_default();
        subject.verp_senders.clear();
        subject.tenant.make_ascii_lowercase();
        tidy(&mut subject.address);
        subject.addresses.iter_mut().for_each(tidy);
        if subject.addresses.is_empty() {
            subject.addresses.push(std::mem::take(&mut subject.address));
        }
        subject.by_tenant = is_tenant;
        let mut person = self.person(subject, checked).await?;
        let mut subject = person.subject().clone();
        let _turn = self.turn.lock().await;
        let mut reply = EraseReply::default();
        let step = ErasureStep { dry_run: request.dry_run, ..ErasureStep::default() };
        let search = ErasureStep { find_recipients: true, ..step };
        let is_for_tenant = !subject.tenant.is_empty();
        if is_for_tenant {
            // The partitions need the senders to recognise queued DSNs.
            let owned =
                self.step(&person, ErasureStep { dry_run: true, ..search }, &mut reply).await;
            subject.verp_senders = Vec::from_iter(owned.verp_senders);
            person = self.changed(&person, subject.clone()).await?;
        }
        self.step(&person, ErasureStep { partitions: true, ..step }, &mut reply).await;
        reply.out_of_reach.extend(OUT_OF_REACH.map(str::to_owned));
        if is_for_tenant {
            // By now, the outboxes have passed on the latest events.
            let owned = self.step(&person, search, &mut reply).await;
            if owned.verp_senders.len() >= Owned::MAX_SENDERS {
                reply.out_of_reach.push(TOO_MANY_SENDERS.to_owned());
            }
            subject.verp_senders = Vec::from_iter(owned.verp_senders);
            if subject.by_tenant {
                subject.addresses = Vec::from_iter(owned.recipients);
                reply.out_of_reach.push(OUT_OF_A_KEYS_REACH.to_owned());
            }
            // The last step removes the rows by which a repeated erasure would know the recipients.
            if (reply.unfinished.is_empty() || !is_tenant) && !subject.addresses.is_empty() {
                let recipients = self.changed(&person, subject).await?;
                self.step(&recipients, step, &mut reply).await;
            }
        } else {
            self.step(&person, step, &mut reply).await;
        }
        let count = reply.findings.as_ref().map_or(0, |found| found.in_flight);
        if count > 0 {
            let what =
                format!("mail for {count} recipient(s) that was in flight and may still arrive");
            reply.out_of_reach.insert(0, what);
        }
        if !person.subject().tenant.is_empty() {
            reply.out_of_reach.extend(OUT_OF_A_TENANTS_REACH.map(str::to_owned));
            self.check_name(&person.subject().tenant, &reply).await?;
        }
        Ok(reply)
    }

    /// Refuses a name that no tenant has, unless a deleted tenant has left mail or data under it.
    async fn check_name(&self, tenant: &str, reply: &EraseReply) -> Result<(), Status> {
        // An action can be about a name that was mistyped before.
        let found = Findings { actions: 0, ..reply.findings.clone().unwrap_or_default() };
        let is_unused = found == Findings::default()
            && self.ports.queue.tenant_counters(tenant).await.is_ok_and(|it| it.accepted == 0);
        if is_unused && reply.unfinished.is_empty() {
            check_tenant(&self.ports, tenant)
        } else {
            Ok(())
        }
    }
}

/// The groups that no node has finished.
fn unfinished(results: &[(NodeId, StepResult)]) -> BTreeSet<u32> {
    let mut left: BTreeSet<u32> = results.iter().flat_map(|(_, it)| &it.left).copied().collect();
    left.retain(|group| results.iter().all(|(_, it)| it.left.contains(group)));
    left
}

/// Adds the nodes' results of one step.
fn add_step(reply: &mut EraseReply, results: Vec<(NodeId, StepResult)>, missing: &[Missing]) {
    for number in unfinished(&results) {
        let group = GroupId(number);
        let cause = results.iter().find_map(|(node, it)| Some((node, it.causes.get(&number)?)));
        push_once(&mut reply.unfinished, group.to_string());
        if let Some((node, cause)) = cause {
            push_once(&mut reply.causes, format!("{group} on {node}: {cause}"));
            continue;
        }
        push_once(&mut reply.causes, format!("{group}: no leader has reported a result"));
        for Missing { node, reason } in missing {
            push_once(&mut reply.causes, format!("n{node} did not answer: {reason}"));
        }
    }
    for (node, result) in results {
        erasure::add(reply.findings.get_or_insert_default(), result.findings.unwrap_or_default());
        if result.memory_left {
            push_once(&mut reply.unfinished, "memory".to_owned());
            reply.causes.push(format!("memory of {node}: the search was aborted"));
        }
    }
}

fn push_once(lines: &mut Vec<String>, line: String) {
    if !lines.contains(&line) {
        lines.push(line);
    }
}

/// Removes padding and invisible characters, which are valid in a local part and would therefore
/// name someone else. Text in double quotes is taken literally.
fn tidy(address: &mut String) {
    let parts = address.split('"').enumerate().map(|(at, part)| match at % 2 {
        0 => visible(part).replace(|c: char| c.is_whitespace() && !c.is_ascii(), ""),
        _ => part.to_owned(),
    });
    let text = Vec::from_iter(parts).join("\"");
    text.trim().clone_into(address);
}

fn checked(subject: &Subject) -> Result<Person, Status> {
    match &subject.addresses[..] {
        [] => check(&subject.address).map_err(refused)?,
        _ if !subject.address.is_empty() => {
            return Err(refused("give an address or a list, not both"));
        }
        [only] => check(only).map_err(refused)?,
        list if list.len() > MAX_ADDRESSES => {
            return Err(refused(format_args!("a list has at most {MAX_ADDRESSES} addresses")));
        }
        list => {
            for (number, address) in (1..).zip(list) {
                check(address).map_err(|why| refused(format_args!("address {number}: {why}")))?;
            }
        }
    }
    let forms = subject.addresses.iter().flat_map(|it| normal_forms(it));
    let addresses = subject.addresses.iter().cloned().chain(forms).collect();
    normalised(&Subject { addresses, ..subject.clone() })
}

/// An address with its accents composed (NFC) and separate (NFD). Replicas get both in the list,
/// because their Unicode tables may differ.
fn normal_forms(address: &str) -> impl Iterator<Item = String> {
    let lower = Some(address).filter(|it| !it.is_ascii()).map(str::to_lowercase);
    let forms = lower.into_iter().flat_map(|it| {
        let composed = ComposingNormalizerBorrowed::new_nfc().normalize(&it).into_owned();
        [composed, DecomposingNormalizerBorrowed::new_nfd().normalize(&it).into_owned()]
    });
    forms.filter(|it| check(it).is_ok())
}

/// For a subject that has been checked before. It may have lost the quotes around `*` and `?`.
fn normalised(subject: &Subject) -> Result<Person, Status> {
    Person::new(subject).map_err(refused)
}

fn check(address: &str) -> Result<(), String> {
    if address.is_empty() {
        return Err("the address or the list is empty".to_owned());
    }
    // Both characters are valid in a local part.
    if address.rsplit('"').next().unwrap_or_default().contains(['*', '?']) {
        let text = "patterns are not supported: give one address. If it has * or ?, put its local \
                    part in double quotes";
        return Err(text.to_owned());
    }
    // The replicas parse the normalised address.
    let address = normalise(address).and_then(|it| normalise(&it));
    // Hashing the name of a suppression entry a second time would put the entry out of force.
    if address.map_err(|error| format!("invalid address: {error}"))?.ends_with("@erased.invalid") {
        return Err("this address stands for one that is already erased".to_owned());
    }
    Ok(())
}

impl Service {
    pub(crate) async fn erase(&self, request: Request<EraseRequest>) -> Reply<EraseReply> {
        if Scope::of(&request) == Scope::Here {
            return Err(refused("an erasure covers all nodes: leave out --local"));
        }
        let is_tenant = caller::is_tenant(&request);
        let turn =
            if is_tenant { None } else { Some(Arc::clone(&self.operators).lock_owned().await) };
        let action = Action::begin(&self.ports, "erase", &request).await;
        if let Some(Accepted(flag)) = request.extensions().get::<Accepted>() {
            flag.store(true, Ordering::Relaxed);
        }
        let (service, request) = (self.clone(), request.into_inner());
        // The task goes on if the client disconnects.
        let task = tokio::spawn(action.run(async move {
            let _turn = turn;
            Box::pin(service.everywhere(request, is_tenant)).await
        }));
        task.await.map_err(|_| Status::internal(FAILED))?
    }

    pub(crate) async fn erase_here(&self, request: Request<EraseStep>) -> Reply<StepResult> {
        let EraseStep { request, partitions, find_recipients } = request.into_inner();
        let request = request.unwrap_or_default();
        let person = self.indexed(request.subject.unwrap_or_default()).await?;
        let step = ErasureStep { partitions, find_recipients, dry_run: request.dry_run };
        Ok(Response::new(Box::pin(self.here(person, step)).await))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_and_an_erased_address_are_refused() {
        let check = |address: &str| {
            let subject = Subject { address: address.into(), ..Subject::default() };
            checked(&subject).err().map(|status| status.message().to_owned())
        };
        for pattern in ["*@x.example", "an?@x.example", "ann@*", "*"] {
            assert!(check(pattern).unwrap().starts_with("patterns are not"), "{pattern}");
        }
        assert!(check("0a1b@Erased.invalid").unwrap().contains("already erased"));
        assert_eq!(check("\"a*b\"@x.example"), None);
    }

    #[test]
    fn a_list_is_bounded_and_its_error_names_no_address() {
        let error = |address: &str, list: &[&str]| {
            let addresses = list.iter().copied().map(str::to_owned).collect();
            let subject = Subject { address: address.into(), addresses, ..Subject::default() };
            checked(&subject).err().unwrap().message().to_owned()
        };
        assert!(error("a@x.example", &["b@x.example"]).contains("not both"));
        assert!(error("", &["a@x.example"].repeat(MAX_ADDRESSES + 1)).contains("at most"));
        let text = error("", &["a@x.example", "quirin@"]);
        assert!(text.starts_with("address 2: invalid") && !text.contains("quirin"), "{text}");
    }

    #[test]
    fn only_what_no_node_has_finished_is_reported_with_its_cause() {
        let [moved, failed, leaderless] = [0, 1, 2].map(GroupId::partition);
        let result = |left: &[GroupId], begun: GroupId, memory_left| StepResult {
            findings: None,
            recipients: Vec::new(),
            verp_senders: Vec::new(),
            left: left.iter().map(|group| group.0).collect(),
            causes: [(begun.0, "why".to_owned())].into(),
            memory_left,
        };
        let results = vec![
            (NodeId(1), result(&[moved, failed, leaderless], moved, true)),
            (NodeId(2), result(&[failed, leaderless], failed, false)),
        ];
        let mut reply = EraseReply::default();
        add_step(&mut reply, results, &[Missing { node: 3, reason: "down".into() }]);
        assert_eq!(reply.unfinished, ["p1", "p2", "memory"]);
        let expected = [
            "p1 on n2: why",
            "p2: no leader has reported a result",
            "n3 did not answer: down",
            "memory of n1: the search was aborted",
        ];
        assert_eq!(reply.causes, expected);
    }

    #[test]
    fn invisible_characters_are_removed_unless_they_are_quoted() {
        let tidied = |mut address: String| {
            tidy(&mut address);
            address
        };
        for c in ['\u{feff}', '\u{200b}', '\u{200d}', '\u{202a}', '\u{ad}', '\u{a0}', '\x1a'] {
            assert_eq!(tidied(format!("{c} a{c}nn{c}@x.example{c}\r")), "ann@x.example");
            let quoted = format!("\"{c}ann\"@x.example");
            assert_eq!(tidied(format!("{c}{quoted}")), quoted);
            assert!(check(&tidied(c.into())).unwrap_err().contains("list is empty"));
        }
    }
}
