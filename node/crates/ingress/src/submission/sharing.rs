//! Tells the store whose bodies may share text, and how a merged body was made from its template.

use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use bytes::Bytes;
use convoy_smtp::merge::CopiedText;
use convoy_state::sharing::{BodyOwner, MergedBody, Segment};
use sha2::{Digest as _, Sha256};

/// Template text shorter than this counts as the message's own, because a reference to it would
/// save next to nothing.
const MIN_SHARED_BYTES: usize = 32;
/// The step in which a piece of the template is compared with an edited message.
const COMPARED_BYTES: usize = 64;

/// The party that submits a message.
#[derive(Clone, Copy)]
pub(crate) enum Submitter<'a> {
    /// An SMTP user, authenticated by password or certificate, at any address.
    User(&'a str),
    /// The holder of a key of the submission API.
    ApiKey(&'a [u8]),
    /// An SMTP client that has not authenticated, and the name of its `<source>`.
    Anonymous { source: &'a str, client: IpAddr },
    /// The programs that can write to a pickup directory.
    Pickup(&'a Path),
}

impl Submitter<'_> {
    /// The owner of this submitter's bodies, which is the same on every node. The hash is
    /// cryptographic, so that a client cannot choose a name that gives it another's owner.
    pub(crate) fn body_owner(self) -> BodyOwner {
        let hash = Sha256::new();
        // Only the last field has a variable length, so different submitters give different input.
        let hash = match self {
            Self::User(name) => hash.chain_update(b"user").chain_update(name),
            Self::ApiKey(key) => hash.chain_update(b"http").chain_update(key),
            Self::Anonymous { source, client } => {
                let client = match client {
                    IpAddr::V4(client) => client.to_ipv6_mapped(),
                    IpAddr::V6(client) => client,
                };
                hash.chain_update(b"anon").chain_update(client.octets()).chain_update(source)
            }
            Self::Pickup(path) => {
                hash.chain_update(b"file").chain_update(path.as_os_str().as_bytes())
            }
        };
        let digest: [u8; 32] = hash.finalize().into();
        BodyOwner(std::array::from_fn(|at| digest[at]))
    }
}

/// The owner of a submitter's bodies within one tenant. A submitter's tenant can change, and a name
/// can be reused, but bodies of different tenants must never share text.
pub(crate) fn within_tenant(owner: BodyOwner, tenant: Option<&str>) -> BodyOwner {
    let Some(tenant) = tenant else { return owner };
    let hash = Sha256::new().chain_update(b"tent").chain_update(owner.0).chain_update(tenant);
    let digest: [u8; 32] = hash.finalize().into();
    BodyOwner(std::array::from_fn(|at| digest[at]))
}

/// Describes `body` in terms of `template`. Returns `None` if they have nothing in common.
///
/// `copied` lists the template's pieces in the message as it was expanded. Since then its header
/// has been edited, or its text dropped. Each piece is therefore compared with `body`, from the end
/// backwards, and everything before the first difference counts as the message's own. The result is
/// thus exact whatever the edits were.
pub(crate) fn merged_body(
    template: &Bytes,
    copied: Vec<CopiedText>,
    body: &[u8],
) -> Option<MergedBody> {
    let mut segments = Vec::new();
    // The length of the start of `body` that no segment covers yet.
    let mut left = body.len();
    for CopiedText { source, bytes_after } in copied.into_iter().rev() {
        let Some(end) = body.len().checked_sub(bytes_after) else { break };
        let same = common_suffix(&template[source.clone()], &body[..end]);
        if same >= MIN_SHARED_BYTES {
            segments.extend((left > end).then(|| Segment::Own(left - end)));
            segments.push(Segment::Template(source.end - same..source.end));
            left = end - same;
        }
        if same < source.len() {
            break;
        }
    }
    if segments.is_empty() {
        return None;
    }
    segments.extend((left > 0).then_some(Segment::Own(left)));
    segments.reverse();
    Some(MergedBody { template: template.clone(), segments })
}

/// The length of `piece` if `text` ends with it. Otherwise, the length of their common suffix,
/// rounded down to a multiple of `COMPARED_BYTES`.
fn common_suffix(piece: &[u8], text: &[u8]) -> usize {
    if text.ends_with(piece) {
        return piece.len();
    }
    let pairs = piece.rchunks_exact(COMPARED_BYTES).zip(text.rchunks_exact(COMPARED_BYTES));
    pairs.take_while(|(ours, theirs)| ours == theirs).count() * COMPARED_BYTES
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn different_submitters_have_different_owners() {
        let anonymous =
            |source, client: &str| Submitter::Anonymous { source, client: client.parse().unwrap() };
        let submitters = [
            Submitter::User("a"),
            Submitter::User("b"),
            Submitter::ApiKey(b"a"),
            Submitter::ApiKey(b"b"),
            Submitter::Pickup(Path::new("a")),
            Submitter::Pickup(Path::new("b")),
            anonymous("a", "192.0.2.1"),
            anonymous("b", "192.0.2.1"),
            anonymous("a", "192.0.2.2"),
            anonymous("a", "2001:db8::1"),
            anonymous("a", "2001:db8::2"),
        ];
        let owners = HashSet::from(submitters.map(Submitter::body_owner));
        assert_eq!(owners.len(), submitters.len());
    }

    #[test]
    fn a_body_without_the_text_of_the_template_is_not_described() {
        let template = Bytes::from(vec![b'x'; 500]);
        let piece = |source, bytes_after| CopiedText { source, bytes_after };
        for body in [vec![], vec![b'y'; 100], vec![b'y'; 1000]] {
            let copied = vec![piece(0..300, 400), piece(300..500, 200), piece(500..500, 0)];
            assert!(merged_body(&template, copied, &body).is_none());
        }
    }
}
