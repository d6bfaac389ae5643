//! Sends mail to generated servers, which differ in what RFC 5321 and 2920 leave open, and in
//! whether they keep a transaction open after a refusal.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Good,
    BadSender,
    BadRecipient,
    BadData,
    BadContent,
}

const FATES: [Fate; 5] =
    [Fate::Good, Fate::BadSender, Fate::BadRecipient, Fate::BadData, Fate::BadContent];

#[derive(Clone, Debug)]
struct Habits {
    pipelines: bool,
    chunks: bool,
    /// Whether a refusal of MAIL, of DATA and of the content leaves a transaction open.
    stays_open: [bool; 3],
    /// Whether DATA is accepted without a recipient, and without a sender.
    takes_data: [bool; 2],
    code: u16,
    nested: &'static str,
}

#[derive(Default)]
struct Server {
    /// The message of the open transaction, and those whose recipient it has.
    open: Option<(usize, Vec<usize>)>,
    is_reading: bool,
    text: String,
}

/// A recipient and the text that it has got.
type Arrival = (usize, String);

impl Server {
    fn answer(&mut self, line: &str, world: &mut World) -> Option<String> {
        let (habits, fates) = (&world.habits, &world.fates);
        let number = || line.trim_matches(|c: char| !c.is_ascii_digit()).parse::<usize>().unwrap();
        let refusal = format!("{} no", habits.code);
        let fate = self.open.as_ref().map(|(message, _)| fates[*message]);
        let has_recipient = self.open.as_ref().is_some_and(|it| !it.1.is_empty());
        if self.is_reading {
            self.text += if line == "." { "" } else { line };
            return (line == "." || habits.chunks).then(|| self.end(fate, world));
        }
        Some(match &line[..4] {
            "MAIL" if self.open.is_some() => habits.nested.to_owned(),
            "MAIL" if fates[number()] == Fate::BadSender => {
                self.open = habits.stays_open[0].then(|| (number(), Vec::new()));
                refusal
            }
            "RCPT" if fate.is_none() => "503 need MAIL".to_owned(),
            "RCPT" if fates[number()] == Fate::BadRecipient => refusal,
            "DATA" if fate == Some(Fate::BadData) => {
                self.open.take_if(|_| !habits.stays_open[1]);
                refusal
            }
            "DATA" if !has_recipient && !habits.takes_data[usize::from(fate.is_none())] => {
                "554 no valid recipients".to_owned()
            }
            verb @ ("DATA" | "BDAT") => {
                self.is_reading = true;
                return (verb == "DATA").then(|| "354 go".to_owned());
            }
            verb => {
                match verb {
                    "MAIL" => self.open = Some((number(), Vec::new())),
                    "RCPT" => self.open.as_mut().unwrap().1.push(number()),
                    _ => self.open = None,
                }
                "250 ok".to_owned()
            }
        })
    }

    fn end(&mut self, fate: Option<Fate>, world: &mut World) -> String {
        let text = std::mem::take(&mut self.text);
        self.is_reading = false;
        assert!(!matches!(fate, None | Some(Fate::BadSender)), "a dot follows a refused MAIL");
        if fate != Some(Fate::Good) {
            self.open.take_if(|_| !world.habits.stays_open[2]);
            return format!("{} no", world.habits.code);
        }
        world.arrivals.extend(self.open.take().unwrap().1.into_iter().map(|to| (to, text.clone())));
        "250 ok".to_owned()
    }
}

struct World {
    habits: Habits,
    fates: Vec<Fate>,
    arrivals: Vec<Arrival>,
}

fn message(number: usize) -> Transaction {
    let sender = ReversePath::parse(&format!("s{number}@client.example")).unwrap();
    let (to, text) = (format!("r{number}@x.example"), format!("text {number}\r\n"));
    Transaction { sender, ..transaction(&[&to], &text) }
}

/// Uses one connection until it fails. A message without a result stays for the next one.
fn connect(world: &mut World, results: &mut Vec<bool>) {
    let offers = [(world.habits.pipelines, "PIPELINING "), (world.habits.chunks, "CHUNKING")];
    let offers: String = offers.iter().filter(|it| it.0).map(|it| it.1).collect();
    let Script { mut client, now } = Script::ready(profile(), &offers);
    let (mut server, mut input, count) = (Server::default(), String::new(), world.fates.len());
    client.send(now, message(results.len()));
    loop {
        while let Some(bytes) = client.transmit(now) {
            input += str::from_utf8(&bytes).unwrap();
        }
        match client.poll() {
            Some(Event::Finishing) => {
                client.finish(now);
                if results.len() + 1 < count {
                    client.follow(now, message(results.len() + 1));
                }
            }
            Some(Event::Done(done)) if matches!(done[0], RcptResult::Broken(_)) => {}
            Some(Event::Done(done)) => results.push(matches!(done[0], RcptResult::Accepted(_))),
            Some(Event::Ready) if results.len() < count => client.send(now, message(results.len())),
            Some(Event::Next) => {}
            Some(_) => return,
            None => {
                let line: String = input.drain(..input.find("\r\n").unwrap() + 2).collect();
                if let Some(reply) = server.answer(line.trim_end(), world) {
                    client.receive(now, format!("{reply}\r\n").as_bytes());
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn good_mail_arrives_once_and_whole_whatever_became_of_the_mail_before_it(
        (pipelines, chunks, stays_open, takes_data) in any::<(bool, bool, [bool; 3], [bool; 2])>(),
        code in prop::sample::select(&[450, 451, 550, 554][..]),
        nested in prop::sample::select(
            &["503 5.5.1 Error: nested MAIL command", "503 no", "550 Bad sequence", "451 busy"][..]
        ),
        fates in prop::collection::vec(prop::sample::select(&FATES[..]), 1..9),
    ) {
        let habits = Habits { pipelines, chunks, stays_open, takes_data, code, nested };
        let (mut world, mut results) = (World { habits, fates, arrivals: Vec::new() }, Vec::new());
        while results.len() < world.fates.len() {
            let before = results.len();
            connect(&mut world, &mut results);
            prop_assert!(results.len() > before, "a new connection has decided nothing");
        }
        let is_good: Vec<_> = world.fates.iter().map(|it| *it == Fate::Good).collect();
        let good = (0..is_good.len()).filter(|it| is_good[*it]);
        prop_assert_eq!(world.arrivals, Vec::from_iter(good.map(|it| (it, format!("text {it}")))));
        prop_assert_eq!(results, is_good);
    }
}

#[test]
fn a_reply_about_the_order_of_commands_refuses_no_recipient() {
    for (replies, is_refused) in [
        ("503 Bad sequence of commands\r\n", false),
        ("250 ok\r\n550 need MAIL command\r\n554 no\r\n", false),
        ("250 ok\r\n250 ok\r\n503 RCPT first\r\n", false),
        ("250 ok\r\n503 5.1.1 no such user\r\n554 no\r\n", true),
    ] {
        let mut script = Script::ready(profile(), "PIPELINING");
        script.send(message(0)).drain_output();
        script.raw(replies);
        let Some(Event::Done(done)) = script.client.poll() else { panic!("{replies}") };
        assert_eq!(matches!(done[0], RcptResult::Refused { .. }), is_refused, "{replies}");
    }
}
