//! Reporting of nodes that did not respond. They are listed below every result, so that a partial
//! result is always recognisable.

use convoy_schema::admin::Missing;
use convoy_schema::tree;
use serde_json::{Value, json};

use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

/// Renders one line for each missing node.
pub(crate) fn text(missing: &[Missing]) -> String {
    let line = |gone: &Missing| format!("missing: n{}: {}\n", gone.node, plain(&gone.reason));
    missing.iter().map(line).collect()
}

/// Renders the missing nodes for machine-readable output.
pub(crate) fn data(missing: &[Missing]) -> Value {
    tree::missing(missing)
}

/// Prints the result of a change. The command fails if any node did not respond.
pub(crate) fn print_result(
    output: &Output,
    mut answer: CommandOutput,
    missing: &[Missing],
) -> Result<(), Error> {
    if missing.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    let done = std::mem::take(&mut answer.message);
    answer.text.push_str(&format!("{done}\n{}", text(missing)));
    if answer.data.is_null() {
        answer.data = json!({"missing": data(missing)});
    }
    let names: Vec<String> = missing.iter().map(|gone| format!("n{}", gone.node)).collect();
    let message = format!(
        "The other nodes have done this, but {} did not confirm it: repeat the command later.",
        names.join(", ")
    );
    Err(output.fail_with(&answer, &message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_nodes_are_listed_with_the_reason() {
        let missing = [Missing { node: 3, reason: "connection refused\u{7}".into() }];
        assert_eq!(text(&missing), "missing: n3: connection refused?\n");
        assert_eq!(data(&missing)[0]["node"], 3);
        assert_eq!((text(&[]).as_str(), data(&[])), ("", json!([])));
    }
}
