//! The steps that lead from a single node to a cluster.

use convoy_config::Config;
use convoy_proto::format::shell_word;

use crate::ports::Ports;

/// The steps that remain before this node can admit two others.
pub(super) fn steps_to_add_nodes(ports: &Ports) -> String {
    let cluster = ports.meta.cluster().borrow().clone();
    let file = ports.runtime.config_file();
    let file = file.map_or_else(|| "FILE".to_owned(), |path| shell_word(&path.to_string_lossy()));
    let (is_member, has_shared) = (cluster.identity.is_some(), cluster.configuration.is_some());
    steps(&ports.runtime.config(), &file, is_member, has_shared)
}

/// A new node accepts no mail until the cluster has a shared configuration.
fn steps(config: &Config, file: &str, is_member: bool, has_shared: bool) -> String {
    let mut steps = Vec::new();
    if config.server.cluster_listener.is_none() {
        steps.push(format!(
            "add `cluster-listener 0.0.0.0:2526` and `cluster-address {}:2526` to {file}",
            config.server.host_name
        ));
        steps.push("run `mtactl reload`".to_owned());
    }
    // The file of a node that waits for a shared configuration has no shared settings.
    let is_complete = !has_shared && !config.is_part;
    match (is_member, is_complete) {
        (false, true) => steps.push(format!("run `mtactl cluster init --config {file}`")),
        (false, false) => steps.push("run `mtactl cluster init`".to_owned()),
        (true, true) => steps.push(format!("run `mtactl config push --shared-part {file}`")),
        (true, false) => {}
    }
    if !has_shared && config.is_part {
        steps.push("push the shared settings with `mtactl config push FILE`".to_owned());
    }
    steps.push("run `mtactl cluster token --count 2`".to_owned());
    steps.join(", then ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_share_the_configuration_before_a_node_joins() {
        const LISTENER: &str = "cluster-listener 127.0.0.1:2526\npostmaster a@b.example\n";
        for (text, is_member, has_shared, start) in [
            ("", false, false, "add `cluster-listener"),
            (LISTENER, false, false, "run `mtactl cluster init --config /c`, then"),
            (LISTENER, false, true, "run `mtactl cluster init`, then"),
            (LISTENER, true, false, "run `mtactl config push --shared-part /c`, then"),
            (LISTENER, true, true, "run `mtactl cluster token"),
        ] {
            let said = steps(&Config::from_text(text).unwrap(), "/c", is_member, has_shared);
            assert!(said.starts_with(start) && said.ends_with("token --count 2`"), "{said}");
        }
    }
}
