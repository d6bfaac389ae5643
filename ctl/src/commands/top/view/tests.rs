//! Tests of the screen, drawn into a buffer.

use std::time::Duration;

use convoy_proto::admin::{NodeOverview, ProviderOverview, TrafficReply, TrafficSpan, TrafficStep};
use convoy_proto::backlog::{QueueState, Waiting};
use convoy_proto::senders::{Sender, SenderKind};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use ratatui::style::Modifier;

use super::*;

const CRITICAL: i32 = HealthLevel::Critical as i32;

fn reply() -> OverviewReply {
    let node = |id| NodeOverview {
        id,
        name: format!("mx{id}"),
        state: if id == 3 { "down" } else { "up" }.into(),
        level: if id == 3 { CRITICAL } else { 0 },
        queued_recipients: if id == 3 { 0 } else { 20 },
        ..NodeOverview::default()
    };
    let provider = |name: &str, trouble: &str| ProviderOverview {
        name: name.into(),
        queued_recipients: 40,
        trouble: trouble.into(),
        last_error: "421 \u{1b}[2Jbusy".into(),
        ..ProviderOverview::default()
    };
    OverviewReply {
        level: CRITICAL,
        headline: "1 of 3 nodes is down (n3).".into(),
        findings: vec![HealthFinding {
            level: CRITICAL,
            text: "n3 is down\r\n".into(),
            ..Default::default()
        }],
        nodes: (1..=3).map(node).collect(),
        queued_recipients: 40,
        providers: vec![provider("slow.example", "in back-off"), provider("fine.example", "")],
        missing: vec!["mx3".into()],
        ..OverviewReply::default()
    }
}

fn state(reply: OverviewReply) -> State {
    let step = |n| TrafficStep { accepted: u64::from(n >= 180), ..TrafficStep::default() };
    let traffic = TrafficReply { step_ms: 10_000, steps: (0..360).map(step).collect() };
    State {
        place: "mtad.sock".into(),
        has_colour: true,
        overview: Some((reply, Instant::now())),
        traffic: Some(Ok(traffic)),
        ..State::default()
    }
}

/// The screen, 90 seconds after the overview arrived.
fn buffer(state: &State, width: u16, height: u16) -> Buffer {
    let arrived = state.overview.as_ref().map_or_else(Instant::now, |(_, at)| *at);
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(frame, state, arrived + Duration::from_secs(90))).unwrap();
    terminal.backend().buffer().clone()
}

fn screen(state: &State, width: u16, height: u16) -> String {
    let buffer = buffer(state, width, height);
    let row = |y| (0..width).map(|x| buffer[(x, y)].symbol()).collect::<String>();
    (0..height).map(|y| row(y).trim_end().to_owned() + "\n").collect()
}

#[test]
fn everything_fits_into_80_by_24() {
    let expected = "\
CRITICAL: 1 of 3 nodes is down (n3).
critical: n3 is down??

40 queued, 0 connection(s), 0 pause(s); 1 node(s) not counted
node  health    state  partitions  queued  connections  name
n3    CRITICAL  down            0       -            -  mx3
n1    OK        up              0      20            0  mx1
n2    OK        up              0      20            0  mx2

last hour     total  peak/min 1 hour ago                                     now
                                                       █████████████████████████
accepted        180         6                          █████████████████████████

delivered         0         0

deferred          0         0

bounced           0         0
Totals include DSNs and reports, sent or received; bounced includes suppressed.
provider in trouble  queued  trouble      reply or error
slow.example             40  in back-off  421 ?[2Jbusy


q quit  h hour  d day  mtad.sock
";
    assert_eq!(screen(&state(reply()), 80, 24), expected);
}

#[test]
fn the_cause_of_a_provider_and_an_unusual_sender_fit_into_80_by_24() {
    let mut troubled = reply();
    troubled.providers[0].queue = "slow.example/v".into();
    let mut state = state(troubled);
    let waiting = vec![Waiting { recipients: 40, text: "for it".into(), ..Waiting::default() }];
    let queue = "slow.example/v".into();
    state.causes.queues = vec![QueueState { queue, recipients: 40, waiting, ..Default::default() }];
    let (kind, name) = (SenderKind::User.into(), "app\u{1b}".into());
    state.causes.senders = vec![Sender { kind, name, last_minute: 900, ..Sender::default() }];
    let usual = screen(&state, 80, 24);
    assert!(usual.contains("\nslow.example/v: 40 recipient(s) wait for it\n"), "{usual}");
    state.causes.senders[0].unusual_since_ms = 1;
    let unusual = screen(&state, 80, 24);
    let row = unusual.lines().rfind(|line| line.starts_with("user app?"));
    assert!(row.is_some_and(|row| row.contains(" 900 ") && row.ends_with("unusual")), "{unusual}");
}

#[test]
fn health_comes_first_at_every_size() {
    let mut reply = reply();
    reply.findings = vec![reply.findings[0].clone(); 30];
    reply.providers = vec![reply.providers[0].clone(); 30];
    let state = state(reply);
    for width in [0, 1, 8, 29, 31, 80, 200] {
        for height in [0, 1, 2, 5, 13, 19, 21, 22, 24, 70] {
            let screen = screen(&state, width, height);
            assert!(width < 8 || height == 0 || screen.starts_with("CRITICAL"), "{screen}");
        }
    }
    let screen = screen(&state, 80, 24);
    for part in ["and 26 more\n", "n3    CRITICAL", "bounced", "slow.example", "q quit"] {
        assert!(screen.contains(part), "{part} in {screen}");
    }
}

#[test]
fn a_silent_node_is_never_shown_as_healthy() {
    let healthy = OverviewReply { headline: "All is well.".into(), ..OverviewReply::default() };
    let mut state = state(healthy.clone());
    state.receive(Err("connection refused".into()), Instant::now());
    let expected =
        "NO ANSWER: health is unknown, figures are 1m old. Reconnecting.\nconnection refused\n";
    assert!(screen(&state, 80, 24).starts_with(expected), "{}", screen(&state, 80, 24));
    assert!(screen(&state, 12, 24).contains("\nconnection\nrefused\n"), "the reason is wrapped");
    state.receive(Ok(healthy), Instant::now());
    assert!(screen(&state, 80, 24).starts_with("OK: All is well.\n\n"));
}

#[test]
fn the_reason_takes_the_place_of_missing_charts() {
    let mut state = state(reply());
    state.select(TrafficSpan::Day);
    assert!(screen(&state, 80, 24).contains("last day\nWaiting for the traffic counts.\n"));
    state.traffic = Some(Err("the cluster keeps no history".into()));
    assert!(screen(&state, 80, 24).contains("last day\nNo charts: the cluster keeps no history\n"));
}

#[test]
fn without_colour_the_banner_still_stands_out() {
    let mut state = state(reply());
    assert_eq!(buffer(&state, 80, 24)[(79, 0)].fg, Color::Red);
    state.has_colour = false;
    let buffer = buffer(&state, 80, 24);
    assert!(buffer.content.iter().all(|cell| (cell.fg, cell.bg) == (Color::Reset, Color::Reset)));
    assert!(buffer[(79, 0)].modifier.contains(Modifier::REVERSED));
}

#[test]
fn a_command_is_on_one_line_or_left_out() {
    let command = "`mtactl resume job --tenant shop '\u{6625} ; b'`";
    for width in 36..70 {
        let lines = wrap(&format!("a 'job' is paused: run {command} now"), width, Style::new());
        assert!(lines.iter().all(|line| line.width() <= usize::from(width)));
        let has = |part: &str| lines.iter().any(|line| line.to_string().contains(part));
        assert_eq!([has(command), has("mtactl")], [width >= 42; 2], "{width}");
    }
}
