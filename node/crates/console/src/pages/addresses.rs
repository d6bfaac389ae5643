//! The owners of the floating addresses, and their recent moves.

use std::cmp::Reverse;

use askama::Template;
use convoy_admin::calls::{Addresses, Admin};
use convoy_proto::addresses::{AddressRange, AddressState, ListAddressesRequest};
use convoy_proto::admin::ActionsRequest;
use convoy_proto::objects::{Action, ActionLog};
use convoy_state::meta::floating::AUTHOR;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_RANGES: usize = 500;
const MAX_MOVES: u32 = 20;

#[derive(Template)]
#[template(path = "addresses.html")]
struct AddressesPage {
    frame: Frame,
    ranges: Loaded<Vec<AddressRange>>,
    moves: Loaded<Vec<Action>>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let listed = context.read(Addresses::list, ListAddressesRequest {}).await;
    let mut ranges = listed.map(|reply| reply.ranges).map_err(Notice::from);
    if let Ok(ranges) = &mut ranges {
        ranges.sort_by_key(|range| (range.node != 0, range.problem.is_empty()));
    }
    let moves = recent_moves(context).await;
    response::html(&AddressesPage { frame: Frame::new(context, "nodes"), ranges, moves })
}

/// The automatic moves and the operators' commands, newest first.
async fn recent_moves(context: &Context) -> Loaded<Vec<Action>> {
    let mut moves = Vec::new();
    for (log, author, command) in
        [(ActionLog::Automatic, AUTHOR, ""), (ActionLog::General, "", "address *")]
    {
        let request = ActionsRequest {
            log: log.into(),
            author: author.to_owned(),
            command: command.to_owned(),
            max_items: MAX_MOVES,
            ..ActionsRequest::default()
        };
        moves.extend(context.read(Admin::actions, request).await?.actions);
    }
    moves.sort_by_key(|action| Reverse(action.at));
    moves.truncate(MAX_MOVES as usize);
    Ok(moves)
}

fn name(range: &AddressRange) -> String {
    match range.addresses.as_slice() {
        [first, .., last] => format!("{first} to {last}"),
        one => one.concat(),
    }
}

/// The CSS class and the text of a range's badge.
fn state(range: &AddressRange) -> (&'static str, &'static str) {
    match range.state() {
        AddressState::Held if range.problem.is_empty() => ("ok", "Held"),
        AddressState::Held => ("warning", "Held"),
        AddressState::Leaving => ("neutral", "Leaving"),
        AddressState::Moving => ("warning", "Moving"),
        AddressState::Static => ("warning", "Static"),
        AddressState::Unowned => ("critical", "No owner"),
    }
}

fn owner(range: &AddressRange) -> String {
    match (range.node, range.assigned_node) {
        (0, 0) => "None".to_owned(),
        (0, next) => format!("None; assigned to n{next}"),
        (node, next) if next != 0 && next != node => format!("n{node}; assigned to n{next}"),
        (node, _) if range.manual => format!("n{node}, by hand"),
        (node, _) => format!("n{node}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assigned_node_is_not_shown_as_the_owner() {
        for (node, assigned_node, manual, expected) in [
            (1, 1, false, "n1"),
            (1, 1, true, "n1, by hand"),
            (1, 2, true, "n1; assigned to n2"),
            (0, 2, false, "None; assigned to n2"),
        ] {
            let range = AddressRange { node, assigned_node, manual, ..AddressRange::default() };
            assert_eq!(owner(&range), expected);
        }
    }
}
