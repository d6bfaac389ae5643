//! Reporting of nodes that did not respond. They are listed below every result, so that a partial
//! result is always recognisable.

use convoy_proto::admin::Missing;
use convoy_proto::tree;
use serde_json::Value;

use crate::format::plain;

/// Renders one line for each missing node.
pub(crate) fn text(missing: &[Missing]) -> String {
    let line = |gone: &Missing| format!("missing: n{}: {}\n", gone.node, plain(&gone.reason));
    missing.iter().map(line).collect()
}

/// Renders the missing nodes for machine-readable output.
pub(crate) fn data(missing: &[Missing]) -> Value {
    tree::missing(missing)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_nodes_are_listed_with_the_reason() {
        let missing = [Missing { node: 3, reason: "connection refused\u{7}".into() }];
        assert_eq!(text(&missing), "missing: n3: connection refused?\n");
        assert_eq!(data(&missing)[0]["node"], 3);
        assert_eq!((text(&[]).as_str(), data(&[])), ("", json!([])));
    }
}
