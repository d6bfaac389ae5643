//! The `top` command: the overview of the cluster, updated live in a terminal or printed once.

mod causes;
mod link;
mod screen;
mod snapshot;
mod state;
mod tables;
mod view;

use std::io::{self, IsTerminal as _};

use self::link::Link;
use crate::client::{Target, open};
use crate::commands::CommandStatus;
use crate::output::Output;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl top
  mtactl --node mx1.example.com:2526 --credentials anna.pem top
  mtactl --json top

Keys: h shows the last hour, d the last day, and Tab switches between them; q, Esc or Ctrl-C quits.
Set NO_COLOR to turn colours off. Without a terminal, or with --json, --xml or --dom, the command
prints the overview once.";

pub(crate) async fn top(target: Target, local: bool, output: &Output) -> CommandStatus {
    let connection = open(&target, local).await?;
    let link = Link::new(target, local, connection);
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal() && !is_dumb;
    if output.is_machine_readable() || !is_terminal {
        return snapshot::print(link, output).await;
    }
    let has_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    screen::run(link, has_colour).await
}
