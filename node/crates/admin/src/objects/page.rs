//! Lists objects page by page, and encodes the page tokens of all replicated lists.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use convoy_proto::objects::ListRequest;
use convoy_state::meta::directory::Object;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::commit::{check_tenant, directory};
use crate::ports::Ports;

const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE_SIZE: usize = 1000;
const CHECKSUM_BYTES: usize = 6;

/// The page tokens of one list.
///
/// A token is a checksum and the name after which the list continues, so it is valid on every node
/// and after that entry is deleted. The checksum catches a damaged token and one of another list,
/// which would otherwise skip entries unnoticed. It is not a secret and grants nothing.
pub(crate) struct PageTokens(String);

impl PageTokens {
    /// The tokens of the list of `noun`, which may be limited to one tenant.
    pub(crate) fn of(noun: &str, tenant: Option<&str>) -> Self {
        Self(format!("{noun} {tenant:?}"))
    }

    /// The token of the page that follows the name `last`. An empty name gives an empty token.
    pub(crate) fn encode(&self, last: &str) -> String {
        if last.is_empty() {
            return String::new();
        }
        let checksum = Sha256::digest(format!("{} {last}", self.0));
        URL_SAFE_NO_PAD.encode([&checksum[..CHECKSUM_BYTES], last.as_bytes()].concat())
    }

    /// The name in a token. An empty token gives an empty name.
    pub(crate) fn decode(&self, token: &str) -> Result<String, Status> {
        let bytes = URL_SAFE_NO_PAD.decode(token).unwrap_or_default();
        let last = String::from_utf8_lossy(bytes.get(CHECKSUM_BYTES..).unwrap_or_default());
        if self.encode(&last) != token {
            return Err(Status::invalid_argument("the page token is not from this list"));
        }
        Ok(last.into_owned())
    }
}

/// The number of items that a request asks for.
pub(crate) fn page_size(request: &ListRequest) -> Result<usize, Status> {
    match usize::try_from(request.page_size) {
        Ok(0) => Ok(DEFAULT_PAGE_SIZE),
        Ok(size) if size <= MAX_PAGE_SIZE => Ok(size),
        _ => Err(Status::invalid_argument(format!("a page has at most {MAX_PAGE_SIZE} items"))),
    }
}

/// One page of objects, and the token of the next page, which is empty after the last.
pub(crate) fn page<T: Object>(
    ports: &Ports,
    request: &ListRequest,
) -> Result<(Vec<T>, String), Status> {
    page_with(ports, request, Vec::new())
}

/// Like [`page`], with further objects that take the place of stored ones of the same name.
pub(crate) fn page_with<T: Object>(
    ports: &Ports,
    request: &ListRequest,
    mut items: Vec<T>,
) -> Result<(Vec<T>, String), Status> {
    let size = page_size(request)?;
    let tenant = request.tenant.as_deref();
    check_tenant(ports, tenant.unwrap_or_default())?;
    let tokens = PageTokens::of(T::NOUN, tenant);
    let after = tokens.decode(&request.page_token)?.max(request.start_after.clone());
    let entries = directory(ports).page::<T>(tenant, &after, size + 1);
    items.retain(|item| item.name() > after.as_str());
    items.extend(entries.iter().map(|entry| entry.value.clone()));
    items.sort_by(|one, other| one.name().cmp(other.name()));
    items.dedup_by(|one, other| one.name() == other.name());
    let has_more = items.len() > size;
    items.truncate(size);
    let last = items.last().filter(|_| has_more);
    let token = last.map(|last| tokens.encode(last.name())).unwrap_or_default();
    Ok((items, token))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use convoy_config::Config;
    use convoy_proto::objects::User;
    use tonic::Code;

    use super::*;
    use crate::testing::{Runtime, ports};

    fn users(request: &ListRequest) -> Result<(Vec<String>, String), Status> {
        let ports = ports(Arc::new(Runtime::new(Config::from_text("").unwrap())));
        for name in ["ann", "bob", "eve"] {
            directory(&ports).insert(User { name: name.to_owned(), ..User::default() }, "");
        }
        let (users, token) = page::<User>(&ports, request)?;
        Ok((users.into_iter().map(|user| user.name).collect(), token))
    }

    #[test]
    fn a_list_begins_after_a_name_and_continues_at_its_token() {
        let first = ListRequest { start_after: "b".into(), page_size: 1, ..Default::default() };
        let (names, page_token) = users(&first).unwrap();
        assert_eq!(names, ["bob"]);
        let (names, page_token) = users(&ListRequest { page_token, ..first }).unwrap();
        assert_eq!(names, ["eve"]);
        assert_eq!(page_token, "");
    }

    #[test]
    fn a_token_that_is_not_from_the_list_is_refused() {
        let valid = PageTokens::of(User::NOUN, None).encode("ann");
        for page_token in [
            "ann".to_owned(),
            "zzzzzzzzzzzz".to_owned(),
            "%".to_owned(),
            valid[..8].to_owned(),
            format!("{valid}YWJj"),
            PageTokens::of("tenant", None).encode("ann"),
            PageTokens::of(User::NOUN, Some("")).encode("ann"),
        ] {
            let request = ListRequest { page_token, ..Default::default() };
            assert_eq!(users(&request).unwrap_err().code(), Code::InvalidArgument, "{request:?}");
        }
    }
}
