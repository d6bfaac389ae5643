//! Parses the output of `mtactl cluster status`.

use anyhow::{Context, Result};
use serde_json::Value;

/// The state of the cluster according to one node.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Members, in the order of the reply.
    pub members: Vec<MemberStatus>,
    /// Raft groups.
    pub groups: Vec<GroupStatus>,
    /// How many arbitrary nodes can be lost at the same time.
    pub can_lose_any: u64,
}

/// The status of one member.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// The node id, such as `n1`.
    pub id: String,
    /// The address at which other nodes reach it.
    pub address: String,
    /// The member state: `active`, `draining` and so on.
    pub standing: String,
    /// Whether the reporting node can reach it.
    pub reachable: bool,
    /// The version of the shared configuration that it uses.
    pub configuration: u64,
}

/// A Raft group.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    /// The group's name, such as `meta`, `accounting` or `p0`.
    pub name: String,
    /// The id of the leader, if there is one.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The ids of the voters.
    pub voters: Vec<String>,
    /// The largest lag of any replica, in entries.
    pub lag: u64,
    /// Whether every replica is reachable and has applied everything that the leader has.
    pub is_caught_up: bool,
}

impl Status {
    /// Parses the `--json` output.
    ///
    /// # Errors
    ///
    /// Fails if the text is not a cluster status.
    pub fn parse(text: &str) -> Result<Self> {
        let reply: Value = serde_json::from_str(text).context("the status is not JSON")?;
        let data = reply.get("data").context("the status has no `data`")?;
        Ok(Self {
            members: list(data, "member")?.iter().map(member).collect::<Result<_>>()?,
            groups: list(data, "group")?.iter().map(group).collect::<Result<_>>()?,
            can_lose_any: data["canLoseAny"].as_u64().unwrap_or(0),
        })
    }

    /// The leader of a group.
    #[must_use]
    pub fn leader(&self, group: &str) -> Option<&str> {
        self.group(group)?.leader.as_deref()
    }

    /// The group with this name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&GroupStatus> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Names of the groups that a node leads.
    #[must_use]
    pub fn led_by(&self, node: &str) -> Vec<String> {
        let led = self.groups.iter().filter(|group| group.leader.as_deref() == Some(node));
        led.map(|group| group.name.clone()).collect()
    }
}

/// The array under the key `name` or its plural.
fn list<'a>(data: &'a Value, name: &str) -> Result<&'a Vec<Value>> {
    let found = data.get(name).or_else(|| data.get(format!("{name}s")));
    found.and_then(Value::as_array).with_context(|| format!("no {name}s in {data}"))
}

/// Parses a node reference: an id such as `n1`, or a number such as 1. The number 0 means no node.
fn node(value: &Value) -> Option<String> {
    match value {
        Value::String(name) if !name.is_empty() && name != "-" => Some(name.clone()),
        Value::Number(number) if number.as_u64() != Some(0) => Some(format!("n{number}")),
        _ => None,
    }
}

fn text(value: &Value, name: &str) -> String {
    value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn member(value: &Value) -> Result<MemberStatus> {
    let id = value.get("id").or_else(|| value.get("node")).and_then(node);
    Ok(MemberStatus {
        id: id.with_context(|| format!("a member without id: {value}"))?,
        address: text(value, "address"),
        standing: text(value, "standing"),
        reachable: value.get("reachable").and_then(Value::as_bool).unwrap_or(false),
        configuration: value.get("configurationVersion").and_then(Value::as_u64).unwrap_or(0),
    })
}

fn group(value: &Value) -> Result<GroupStatus> {
    let number = |value: &Value, name: &str| value.get(name).and_then(Value::as_u64);
    let replicas = ["replica", "replicas"].iter().find_map(|name| value.get(name)?.as_array());
    let lags = replicas.into_iter().flatten().filter_map(|replica| number(replica, "lag"));
    let voters = ["voters", "voter"].iter().find_map(|name| value.get(name)?.as_array());
    let is_caught_up = |replica: &Value| {
        replica["reachable"] == true && number(replica, "applied") >= number(value, "applied")
    };
    Ok(GroupStatus {
        is_caught_up: replicas.is_some_and(|replicas| replicas.iter().all(is_caught_up)),
        name: text(value, "name"),
        leader: value.get("leader").and_then(node),
        term: number(value, "term").unwrap_or(0),
        voters: voters.context("a group without voters")?.iter().filter_map(node).collect(),
        lag: number(value, "lag").or(lags.max()).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_status_json_is_parsed() {
        let text = r#"{"status":"success","data":{
            "members":[{"id":"n1","address":"a:1","standing":"active","reachable":true}],
            "groups":[{"name":"meta","leader":"n1","term":3,"voters":["n1","n2"],"lag":2},
                      {"name":"p0","leader":null,"term":4,"voters":["n1"],
                       "replicas":[{"node":"n1","lag":7},{"node":"n2","lag":9}]}]}}"#;
        let status = Status::parse(text).unwrap();
        assert!(status.members[0].reachable);
        assert_eq!(status.leader("meta"), Some("n1"));
        assert_eq!(status.leader("p0"), None);
        assert_eq!(status.group("p0").unwrap().lag, 9);
        assert_eq!(status.led_by("n1"), ["meta"]);
        assert!(Status::parse("{}").is_err());
    }
}
