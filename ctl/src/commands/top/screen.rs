//! Runs `top` in a terminal. The calls, the keyboard and the drawing never wait for each other.

use std::io;
use std::time::Duration;

use convoy_proto::admin::TrafficSpan;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::link::Link;
use super::state::State;
use super::{tables, view};
use crate::commands::CommandStatus;
use crate::error::Error;

/// The time between a reply and the next call for the overview.
const OVERVIEW_INTERVAL: Duration = Duration::from_secs(2);
/// The time between a reply and the next call for the traffic.
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(5);
/// The same for the causes, for which the nodes read from their queues.
const CAUSES_INTERVAL: Duration = Duration::from_secs(5);
/// The screen is drawn at least this often, to update the age of its figures.
const DRAW_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of terminal events that wait to be handled.
const EVENTS_MAX: usize = 16;

/// What a key does.
#[derive(Debug, PartialEq, Eq)]
enum Action {
    Quit,
    Show(TrafficSpan),
}

/// Shows the overview until the user quits or a signal arrives, and then restores the terminal.
pub(super) async fn run(link: Link, has_colour: bool) -> CommandStatus {
    let failed = |error: io::Error| Error::Local(format!("cannot use the terminal: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let state = watch::Sender::new(State { place: link.place(), has_colour, ..State::default() });
    // This also installs a panic hook that restores the terminal.
    let result = match ratatui::try_init() {
        Ok(mut terminal) => tokio::select! {
            result = interact(&mut terminal, &state) => result,
            () = Box::pin(poll_overview(link.clone(), &state)) => Ok(()),
            () = Box::pin(poll_causes(link.clone(), &state)) => Ok(()),
            () = Box::pin(poll_traffic(link, &state)) => Ok(()),
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        },
        Err(error) => Err(error),
    };
    result.and(ratatui::try_restore()).map_err(failed)
}

/// Draws the state whenever it changes or the terminal has an event, such as a new size.
async fn interact(terminal: &mut DefaultTerminal, state: &watch::Sender<State>) -> io::Result<()> {
    let (mut events, mut changes) = (read_events()?, state.subscribe());
    loop {
        terminal.draw(|frame| view::draw(frame, &changes.borrow_and_update(), Instant::now()))?;
        let event = tokio::select! {
            Some(event) = events.recv() => event?,
            _ = timeout(DRAW_INTERVAL, changes.changed()) => continue,
        };
        let shown = state.borrow().span;
        match event.as_key_press_event().and_then(|key| action(key, shown)) {
            Some(Action::Quit) => return Ok(()),
            Some(Action::Show(span)) => state.send_modify(|state| state.select(span)),
            None => {}
        }
    }
}

/// Reads the terminal's events on a thread that ends with the process.
fn read_events() -> io::Result<mpsc::Receiver<io::Result<Event>>> {
    let (sender, events) = mpsc::channel(EVENTS_MAX);
    let reader = move || while sender.blocking_send(event::read()).is_ok() {};
    std::thread::Builder::new().name("terminal".to_owned()).spawn(reader)?;
    Ok(events)
}

fn action(key: KeyEvent, shown: TrafficSpan) -> Option<Action> {
    match (key.code, shown) {
        (KeyCode::Char('c'), _) if key.modifiers.contains(KeyModifiers::CONTROL) => {
            Some(Action::Quit)
        }
        (KeyCode::Char('q' | 'Q') | KeyCode::Esc, _) => Some(Action::Quit),
        (KeyCode::Char('h'), _) | (KeyCode::Tab, TrafficSpan::Day) => {
            Some(Action::Show(TrafficSpan::Hour))
        }
        (KeyCode::Char('d'), _) | (KeyCode::Tab, TrafficSpan::Hour) => {
            Some(Action::Show(TrafficSpan::Day))
        }
        _ => None,
    }
}

/// Never resolves.
async fn poll_overview(mut link: Link, state: &watch::Sender<State>) {
    loop {
        let result = link.overview().await.map_err(|error| error.to_string());
        state.send_modify(|state| state.receive(result, Instant::now()));
        sleep(OVERVIEW_INTERVAL).await;
    }
}

/// Never resolves.
async fn poll_causes(mut link: Link, state: &watch::Sender<State>) {
    // The sender outlives this wait.
    drop(state.subscribe().wait_for(|state| state.overview.is_some()).await);
    loop {
        let queues = state.borrow().overview.as_ref().map(|(it, _)| tables::troubled_queues(it));
        let old = state.borrow().causes.clone();
        let causes = link.causes(&queues.unwrap_or_default(), &old).await;
        state.send_modify(|state| state.causes = causes);
        sleep(CAUSES_INTERVAL).await;
    }
}

/// Never resolves. A change of the span abandons the call for the previous one.
async fn poll_traffic(mut link: Link, state: &watch::Sender<State>) {
    let mut changes = state.subscribe();
    loop {
        let span = state.borrow().span;
        let polling = async {
            let result = link.traffic(span).await;
            state.send_modify(|state| state.traffic = Some(result));
            sleep(TRAFFIC_INTERVAL).await;
        };
        tokio::select! {
            biased;
            _ = changes.wait_for(|state| state.span != span) => {}
            () = polling => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_quit_or_choose_the_span() {
        use TrafficSpan::{Day, Hour};
        let (none, control) = (KeyModifiers::NONE, KeyModifiers::CONTROL);
        for (code, modifiers, shown, expected) in [
            (KeyCode::Char('q'), none, Hour, Some(Action::Quit)),
            (KeyCode::Esc, none, Hour, Some(Action::Quit)),
            (KeyCode::Char('c'), control, Hour, Some(Action::Quit)),
            (KeyCode::Char('c'), none, Hour, None),
            (KeyCode::Char('d'), none, Day, Some(Action::Show(Day))),
            (KeyCode::Char('h'), none, Day, Some(Action::Show(Hour))),
            (KeyCode::Tab, none, Hour, Some(Action::Show(Day))),
            (KeyCode::Tab, none, Day, Some(Action::Show(Hour))),
        ] {
            assert_eq!(action(KeyEvent::new(code, modifiers), shown), expected, "{code}");
        }
    }
}
