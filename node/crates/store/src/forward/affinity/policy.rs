//! Which messages have an affinity, and to which node. The functions are pure, so that nodes with
//! the same view of the cluster make the same choice.

use std::net::IpAddr;

use convoy_base::id::{GroupId, NodeId, QueueName};
use convoy_state::meta::model::{Cluster, Member, MemberLifecycle};
use convoy_state::model::Submission;
use siphasher::sip::SipHasher13;

/// The largest body that is forwarded. A larger one costs more to forward than a connection does.
const BODY_BYTES_MAX: usize = 256 << 10;

/// The queue of the first recipient, if the message is small and has a single destination domain.
pub(super) fn queue_of(submission: &Submission) -> Option<&QueueName> {
    let (first, others) = submission.envelope.recipients.split_first()?;
    let has_one_domain = others.iter().all(|other| other.queue.domain == first.queue.domain);
    (has_one_domain && submission.body.len() <= BODY_BYTES_MAX).then_some(&first.queue)
}

/// The name that decides which node sends: the next hop if it is known, so that the domains that
/// share it meet on one node. A host within the domain counts as the domain, so that nodes agree
/// whether or not they have looked it up.
pub(super) fn key<'a>(domain: &'a str, host: Option<&'a str>) -> &'a str {
    let is_within = |host: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    host.filter(|host| !is_within(host)).unwrap_or(domain)
}

/// The node that should send the mail with this [`key`] from the addresses `sources`. `leaders` has the
/// leader of each partition.
///
/// Of the leaders that accept mail, those with the most of the addresses are preferred, since any
/// other would send through a tunnel. Rendezvous hashing decides among them, so a node that comes
/// or goes moves only its own domains.
pub(super) fn sender(
    key: &str,
    sources: &[IpAddr],
    cluster: &Cluster,
    leaders: &[(GroupId, NodeId)],
) -> Option<NodeId> {
    let is_candidate = |(node, member): &(&NodeId, &Member)| {
        accepts_mail(member)
            && has_active_configuration(member, cluster)
            && leaders.iter().any(|(_, leader)| leader == *node)
    };
    let rank = |(node, member): &(&NodeId, &Member)| {
        let own = sources.iter().filter(|source| member.egress_addresses.contains(source)).count();
        (own, SipHasher13::new_with_keys(node.0, 0).hash(key.as_bytes()))
    };
    cluster.members.iter().filter(is_candidate).max_by_key(rank).map(|(node, _)| *node)
}

fn accepts_mail(member: &Member) -> bool {
    member.standing == MemberLifecycle::Active && !member.leaving && !member.disk_full
}

/// A node with another configuration might lack the message's virtual MTA or route.
fn has_active_configuration(member: &Member, cluster: &Cluster) -> bool {
    let active = cluster.configuration.as_ref();
    member.configuration_refused.is_empty()
        && active.is_none_or(|active| active.version == member.configuration_version)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use convoy_state::meta::model::Configuration;
    use convoy_state::testing::submission;

    use super::*;

    fn members() -> BTreeMap<NodeId, Member> {
        (1..=3).map(|node| (NodeId(node), Member::default())).collect()
    }

    /// The sender of each of 3,000 domains, when the nodes `leading` lead a partition each.
    fn senders(
        members: &BTreeMap<NodeId, Member>,
        leading: &[u64],
        sources: &[IpAddr],
    ) -> Vec<u64> {
        let lead = |(number, node): (u32, &u64)| (GroupId::partition(number), NodeId(*node));
        let leaders: Vec<_> = (0..).zip(leading).map(lead).collect();
        let configuration = Some(Configuration::default());
        let cluster = Cluster { members: members.clone(), configuration, ..Cluster::default() };
        let of = |n| sender(&format!("d{n}.example"), sources, &cluster, &leaders).unwrap().0;
        (0..3000).map(of).collect()
    }

    fn share(senders: &[u64], node: u64) -> usize {
        senders.iter().filter(|sender| **sender == node).count()
    }

    #[test]
    fn domains_are_spread_evenly_whichever_partitions_the_nodes_lead() {
        let all = senders(&members(), &[1, 2, 3], &[]);
        assert!((1..=3).all(|node| (900..1100).contains(&share(&all, node))));
        assert_eq!(senders(&members(), &[3, 3, 2, 1, 3], &[]), all);
    }

    #[test]
    fn a_node_that_takes_no_mail_loses_its_domains_and_no_others_move() {
        let (before, after) =
            (senders(&members(), &[1, 2, 3], &[]), senders(&members(), &[1, 3], &[]));
        assert_eq!(share(&after, 2), 0);
        assert!(before.iter().zip(&after).all(|(old, new)| old == new || *old == 2));
        for member in [
            Member { standing: MemberLifecycle::Draining, ..Member::default() },
            Member { standing: MemberLifecycle::Removing, ..Member::default() },
            Member { leaving: true, ..Member::default() },
            Member { disk_full: true, ..Member::default() },
            Member { configuration_refused: "no key".to_owned(), ..Member::default() },
            Member { configuration_version: 7, ..Member::default() },
        ] {
            let mut members = members();
            members.insert(NodeId(2), member);
            assert_eq!(senders(&members, &[1, 2, 3], &[]), after);
        }
        assert_eq!(sender("x.example", &[], &Cluster::default(), &[]), None);
    }

    #[test]
    fn only_nodes_with_the_source_address_are_chosen() {
        let source: IpAddr = "192.0.2.1".parse().unwrap();
        let mut members = members();
        for node in [1, 3] {
            members.get_mut(&NodeId(node)).unwrap().egress_addresses.insert(source);
        }
        assert_eq!(senders(&members, &[1, 2, 3], &[source]), senders(&members, &[1, 3], &[]));
    }

    #[test]
    fn large_messages_and_those_to_several_domains_have_no_affinity() {
        let domain = |to: &[&str], bytes| {
            queue_of(&submission(1, to, vec![b'x'; bytes])).map(|queue| queue.domain.clone())
        };
        let same = ["a@x.example", "b@x.example"];
        assert_eq!(domain(&same, BODY_BYTES_MAX).as_deref(), Some("x.example"));
        assert_eq!(domain(&same, BODY_BYTES_MAX + 1), None);
        assert_eq!(domain(&["a@x.example", "b@y.example"], 1), None);
    }

    #[test]
    fn the_next_hop_decides_unless_it_is_within_the_domain() {
        for (host, expected) in [
            (None, "x.example"),
            (Some("mx.x.example"), "x.example"),
            (Some("mx.example"), "mx.example"),
        ] {
            assert_eq!(key("x.example", host), expected);
        }
    }
}
