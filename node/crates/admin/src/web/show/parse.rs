//! Parses `show` commands in the syntax of `mtactl` and PowerMTA. Performs no I/O.

use convoy_proto::admin as proto;
use convoy_proto::admin::{QueueMode, Sort};

use super::Show;
use crate::web::command::is_loggable;

/// What can be shown.
const SUBJECTS: [&str; 11] = [
    "status",
    "version",
    "queues",
    "topqueues",
    "domains",
    "topdomains",
    "vmtas",
    "jobs",
    "disabled",
    "settings",
    "vmta-settings",
];
/// The options whose value may be the next word.
const WITH_VALUE: [&str; 4] = ["maxitems", "sort", "mode", "vmta"];
/// Number of queues or domains shown without `--maxitems`.
const DEFAULT_ROWS: u32 = 20;
const YES_NO: [(&str, bool); 5] =
    [("yes", true), ("no", false), ("true", true), ("false", false), ("", true)];

impl Show {
    /// Parses a command. Returns `None` if it is not a `show` command; an error is a message for
    /// the client.
    pub(crate) fn read(text: &str) -> Option<Result<Self, String>> {
        let mut words = text.split_whitespace().map(|word| word.trim_matches(['\'', '"']));
        let verb = words.next().filter(|_| is_loggable(text))?;
        (verb.len() > 1 && "show".starts_with(verb)).then(|| {
            let subject = subject(words.next().unwrap_or_default())?;
            let mut arguments = Arguments::of(words);
            let show = arguments.show(subject)?;
            arguments.end(subject).map(|()| show)
        })
    }
}

/// Expands an abbreviation that is unambiguous.
fn subject(word: &str) -> Result<&'static str, String> {
    let word = if word == "vmta" { "vmtas" } else { word };
    let mut found = SUBJECTS.into_iter().filter(|subject| subject.starts_with(word));
    match (found.next(), found.next()) {
        (Some(subject), None) => Ok(subject),
        _ => Err(format!("show must be followed by one of {}.", SUBJECTS.join(", "))),
    }
}

/// The words of a command that have not been used yet.
struct Arguments<'a> {
    options: Vec<(&'a str, &'a str)>,
    operands: Vec<&'a str>,
}

impl<'a> Arguments<'a> {
    fn of(mut words: impl Iterator<Item = &'a str>) -> Self {
        let (mut options, mut operands) = (Vec::new(), Vec::new());
        while let Some(word) = words.next() {
            match word.strip_prefix("--") {
                None => operands.push(word),
                Some(name) if WITH_VALUE.contains(&name) => {
                    options.push((name, words.next().unwrap_or_default()));
                }
                Some(option) => options.push(option.split_once('=').unwrap_or((option, ""))),
            }
        }
        Self { options, operands }
    }

    fn show(&mut self, subject: &str) -> Result<Show, String> {
        let order = if subject.starts_with("top") { Sort::Recipients } else { Sort::Name };
        Ok(match subject {
            "status" => Show::Status,
            "version" => Show::Version,
            "queues" | "topqueues" => self.queues(order)?,
            "domains" | "topdomains" => self.domains(order)?,
            "vmtas" => {
                let (sort, max_items) = self.sorted(order, 0)?;
                Show::Vmtas(proto::VmtasRequest { sort, max_items })
            }
            "jobs" => {
                let (sort, max_items) = self.sorted(order, 0)?;
                Show::Jobs(proto::JobsRequest { sort, max_items })
            }
            "disabled" => {
                let what = self.operand();
                if what.is_empty() || !"sources".starts_with(&what) {
                    return Err("show disabled must be followed by sources.".to_owned());
                }
                Show::DisabledSources(proto::DisabledSourcesRequest { pattern: self.operand() })
            }
            "settings" => {
                let queue = self.operand();
                let (domain, vmta) = queue.split_once('/').unwrap_or((&queue, ""));
                Show::Settings(proto::SettingsRequest { domain: domain.into(), vmta: vmta.into() })
            }
            _ => Show::VmtaSettings(self.operand()),
        })
    }

    fn queues(&mut self, order: Sort) -> Result<Show, String> {
        let (sort, max_items) = self.sorted(order, DEFAULT_ROWS)?;
        let connected = self.choice("connected", &YES_NO)?;
        let paused = self.choice("paused", &YES_NO)?;
        let modes = [("normal", QueueMode::Normal), ("backoff", QueueMode::Backoff)];
        let request = proto::QueuesRequest {
            pattern: self.operand(),
            connected: connected == Some(true),
            unconnected: connected == Some(false),
            paused: paused == Some(true),
            running: paused == Some(false),
            mode: self.choice("mode", &modes)?.unwrap_or_default().into(),
            errors: self.flag("failing")?,
            sort,
            max_items,
            no_recipient_events: self.flag("no-rcpt-events")?,
            mode_events: self.flag("mode-events")?,
            ..proto::QueuesRequest::default()
        };
        Ok(Show::Queues { events: self.flag("errors")? || request.mode_events, request })
    }

    fn domains(&mut self, order: Sort) -> Result<Show, String> {
        let (sort, max_items) = self.sorted(order, DEFAULT_ROWS)?;
        let connected = self.choice("connected", &YES_NO)?;
        // `--errors` asks for the domains' errors, which are always shown.
        self.flag("errors")?;
        Ok(Show::Domains(proto::DomainsRequest {
            pattern: self.operand(),
            vmta: self.option("vmta").unwrap_or_default().to_owned(),
            connected: connected == Some(true),
            unconnected: connected == Some(false),
            errors: self.flag("failing")?,
            sort,
            max_items,
        }))
    }

    /// The values of `--sort` and `--maxitems`, or the given defaults.
    fn sorted(&mut self, order: Sort, rows: u32) -> Result<(i32, u32), String> {
        let orders = [("name", Sort::Name), ("rcpt", Sort::Recipients), ("size", Sort::Size)];
        let rows = self.option("maxitems").map_or(Ok(rows), str::parse);
        let rows = rows.map_err(|_| "--maxitems must be a number.")?;
        Ok((self.choice("sort", &orders)?.unwrap_or(order).into(), rows))
    }

    fn option(&mut self, name: &str) -> Option<&'a str> {
        let at = self.options.iter().position(|(given, _)| *given == name)?;
        Some(self.options.remove(at).1)
    }

    fn choice<T: Copy>(&mut self, name: &str, values: &[(&str, T)]) -> Result<Option<T>, String> {
        let Some(given) = self.option(name) else { return Ok(None) };
        let found = values.iter().find(|(word, _)| *word == given).map(|(_, value)| *value);
        let (first, second) = (values[0].0, values[1].0);
        let wrong =
            || format!("--{name} cannot be `{given}`: use, for example, {first} or {second}.");
        found.map(Some).ok_or_else(wrong)
    }

    fn flag(&mut self, name: &str) -> Result<bool, String> {
        Ok(self.choice(name, &YES_NO)?.unwrap_or_default())
    }

    /// The next word that is not an option; empty if there is none.
    fn operand(&mut self) -> String {
        if self.operands.is_empty() { String::new() } else { self.operands.remove(0).to_owned() }
    }

    /// Fails if a word was not used.
    fn end(&self, subject: &str) -> Result<(), String> {
        let option = self.options.first().map(|(name, _)| format!("--{name}"));
        match option.or_else(|| self.operands.first().map(|word| (*word).to_owned())) {
            Some(word) => Err(format!("`{word}` is unexpected in show {subject}.")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_may_be_abbreviated_and_have_options() {
        let request = proto::QueuesRequest {
            pattern: "*/v".into(),
            running: true,
            connected: true,
            mode: QueueMode::Backoff.into(),
            sort: Sort::Recipients.into(),
            max_items: 5,
            ..proto::QueuesRequest::default()
        };
        let vmtas = proto::VmtasRequest { sort: Sort::Size.into(), max_items: 0 };
        for (text, expected) in [
            ("sh ver", Show::Version),
            ("show vmta --sort=size", Show::Vmtas(vmtas)),
            ("show vmta-settings v", Show::VmtaSettings("v".into())),
            (
                "show topq --maxitems 5 --paused=no --connected '*/v' --mode=backoff --errors",
                Show::Queues { request, events: true },
            ),
        ] {
            assert_eq!(Show::read(text), Some(Ok(expected)), "{text}");
        }
    }

    #[test]
    fn an_error_names_the_wrong_word() {
        for (text, expected) in [
            ("show", "one of status"),
            ("show top", "one of status"),
            ("show status now", "`now`"),
            ("show jobs --paused", "`--paused`"),
            ("show queues --maxitems=-1", "--maxitems"),
            ("show queues --sort=age", "`age`"),
            ("show disabled", "sources"),
        ] {
            let error = Show::read(text).unwrap().unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        for other in ["", "s status", "schedule a", "show\nstatus"] {
            assert_eq!(Show::read(other), None, "{other}");
        }
    }
}
