//! The MTA-STS TXT record at `_mta-sts.<domain>`, which announces that a policy exists and gives
//! its id.

/// What a domain's MTA-STS TXT records announce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Announced {
    /// There is no policy, because there is no valid record or more than one.
    Nothing,
    /// There is a policy with this id.
    Version(String),
}

/// Extracts the policy id from TXT records. Unrelated records are ignored, and multiple MTA-STS
/// records count as none (RFC 8461 3.1).
pub fn announced<'a>(records: impl IntoIterator<Item = &'a str>) -> Announced {
    let is_ours = |record: &&str| is_sts(record);
    let mut ours = records.into_iter().filter(is_ours);
    match (ours.next().and_then(version), ours.next()) {
        (Some(id), None) => Announced::Version(id.to_owned()),
        (Some(_) | None, _) => Announced::Nothing,
    }
}

fn is_sts(record: &str) -> bool {
    record.split(';').next().is_some_and(|first| first.trim_end_matches([' ', '\t']) == "v=STSv1")
}

/// The record's first `id`, if it consists of 1 to 32 letters and digits.
fn version(record: &str) -> Option<&str> {
    let mut fields = record.split(';').skip(1).map(|field| field.trim_matches([' ', '\t']));
    let id = fields.find_map(|field| field.strip_prefix("id="))?;
    let good = (1..=32).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric());
    good.then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_valid_record_announces_a_policy() {
        let check = |records: &[&str], expected: Option<&str>| {
            let expected =
                expected.map_or(Announced::Nothing, |id| Announced::Version(id.to_owned()));
            assert_eq!(announced(records.iter().copied()), expected, "{records:?}");
        };
        check(&[], None);
        check(&["v=STSv1; id=20160831085700Z;"], Some("20160831085700Z"));
        check(&["v=STSv1;id=1"], Some("1"));
        check(&["v=STSv1 ; x=y; id=a"], Some("a"));
        check(&["v=STSv1; id=a; id=b"], Some("a"));
        check(&["v=spf1 -all", "v=STSv1; id=a;"], Some("a"));
        check(&["v=STSv1; id=a;", "v=STSv1; id=b;"], None);
        check(&["v=STSv1; id=a;", "v=STSv1; id=a;"], None);
        check(&["v=STSv2; id=a;"], None);
        check(&["V=STSv1; id=a;"], None);
        check(&["id=a; v=STSv1"], None);
        check(&["v=STSv1"], None);
        check(&["v=STSv1; id=;"], None);
        check(&["v=STSv1; id=a-b;"], None);
        check(&["v=STSv1; id=123456789012345678901234567890123;"], None);
        check(&["v=STSv1x; id=a;"], None);
    }
}
