//! Records who has searched for recipients, and whose request was refused for lack of a role.
//!
//! These entries have their own log, so that they cannot push commands out of the bounded action
//! log. A request does not wait for its entry to be stored.

use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_proto::objects::{Action as Row, ActionLog, ApiKey};
use convoy_state::api::{ListsUnreadable, Meta};
use convoy_state::meta::suppression::{hashed, normalise};
use tonic::Request;

use super::command::{Arguments, Words};
use super::{append, one_line};
use crate::ports::Ports;
use crate::ports::access_quota::{Admission, MAX_ENTRIES};
use crate::rpc::caller;

/// Records the search in `request`, unless another node is passing it on.
pub(crate) async fn search<Q: Arguments + Sync>(
    ports: &Arc<Ports>,
    verb: &str,
    request: &Request<Q>,
) {
    if !caller::is_node(request) {
        let (author, tenant) = (caller::name(request).await, caller::tenant(request));
        let command = request.get_ref().add_to(Words::new(verb)).into_text();
        record(ports, tenant.unwrap_or_default(), &author, &command, "searched");
    }
}

/// Records a search by `author`.
pub(crate) fn search_by(ports: &Arc<Ports>, author: &str, verb: &str, query: &impl Arguments) {
    record(ports, "", author, &query.add_to(Words::new(verb)).into_text(), "searched");
}

/// Records that `author` lacks the role for `request`. Must be called within the runtime.
pub fn record_refusal(ports: &Arc<Ports>, author: &str, request: &str) {
    record(ports, "", author, request, "refused");
}

/// Records that `key` may not make `request`. Must be called within the runtime.
pub fn record_key_refusal(ports: &Arc<Ports>, key: &ApiKey, request: &str) {
    record(ports, &key.tenant, &caller::key_author(&key.name), request, "refused");
}

/// Records a request of `author`, which is a key of `tenant` unless that is empty.
pub(crate) fn record(ports: &Arc<Ports>, tenant: &str, author: &str, command: &str, result: &str) {
    let [author, command] = [author, command].map(one_line);
    let admission = ports.monitor.access_quota.lock().admit(&author, &command, monotonic());
    if admission == Admission::Repeated {
        return;
    }
    let (meta, tenant, result) = (Arc::clone(&ports.meta), tenant.to_owned(), result.to_owned());
    tokio::spawn(async move {
        let command = without_erased(&*meta, &tenant, &command).await;
        tracing::info!("access by {author}: {command}: {result}");
        if admission == Admission::FileOnly {
            return;
        }
        let result = match admission {
            Admission::LastEntry => {
                format!("{result}; after {MAX_ENTRIES} entries in a day, see this node's log file")
            }
            _ => result,
        };
        let (log, node) = (ActionLog::Access.into(), meta.me().0);
        let row = Row { log, node, author, command, result, ..Row::default() };
        if let Err(error) = append(&*meta, tenant, row).await {
            tracing::warn!("the access log may lack an entry: {error}");
        }
    });
}

/// Replaces erased addresses by their hashed names. Otherwise, a search that verifies an erasure
/// would store the address again. An address that cannot be checked is withheld.
async fn without_erased(meta: &dyn Meta, tenant: &str, command: &str) -> String {
    let mut words = Vec::new();
    for word in command.split(' ') {
        let name = match normalise(&word.trim_matches('\'').replace("'\\''", "'")) {
            Ok(address) => erased_name(meta, tenant, address).await.unwrap_or_else(|error| {
                tracing::warn!("the access log withholds an address that may be erased: {error}");
                Some("(withheld)".to_owned())
            }),
            Err(_) => None,
        };
        words.push(name.unwrap_or_else(|| word.to_owned()));
    }
    words.join(" ")
}

async fn erased_name(
    meta: &dyn Meta,
    tenant: &str,
    address: String,
) -> Result<Option<String>, ListsUnreadable> {
    let own = hashed::within_tenant(tenant, &address);
    match meta.erased_name(address).await? {
        None if !tenant.is_empty() => meta.erased_name(own).await,
        name => Ok(name),
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::testing::lists::FakeLists;

    use super::*;

    #[tokio::test]
    async fn an_address_is_withheld_if_the_erased_ones_cannot_be_read() {
        let (lists, command) = (FakeLists::new(), "history --rcpt ann@example.com");
        assert_eq!(without_erased(&*lists, "", command).await, command);
        *lists.fails.lock() = true;
        assert_eq!(without_erased(&*lists, "", command).await, "history --rcpt (withheld)");
    }
}
