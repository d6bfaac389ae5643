//! The arguments of the command line that name something, and what they name.

use clap::ArgMatches;

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A queue pattern, in which a bare domain has the virtual MTA `{default}`.
    Queue,
    /// A queue pattern, in which a bare domain has any virtual MTA.
    Domain,
    /// An address. Only its domain is examined.
    Recipient,
    Vmta,
    Job,
    PausedQueue,
    PausedJob,
    DisabledSource,
    Tenant,
    User,
    ApiKey,
    DkimKey,
    Webhook,
    Node,
    FloatingAddress,
    Operator,
}

impl Kind {
    /// The words before a name that matches nothing.
    pub(crate) const fn absence(self) -> &'static str {
        match self {
            Self::Queue | Self::Domain => "no queue with mail matches",
            Self::Recipient => "no mail is queued for the domain of",
            Self::Vmta => "no mail is queued for the virtual MTA",
            Self::Job => "no job with queued mail matches",
            Self::PausedQueue | Self::PausedJob => "no pause matches",
            Self::DisabledSource => "no disabled source address matches",
            Self::Tenant => "no tenant matches",
            Self::User => "no user matches",
            Self::ApiKey => "no API key matches",
            Self::DkimKey => "no DKIM key matches",
            Self::Webhook => "no webhook matches",
            Self::Node => "no node matches",
            Self::FloatingAddress => "no floating address or group matches",
            Self::Operator => "no operator matches",
        }
    }
}

/// A name or a pattern on the command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) kind: Kind,
    pub(crate) text: String,
}

/// The first words of the commands, the id of their argument, and what it names.
const ARGUMENTS: &[(&str, &str, Kind)] = &[
    ("", "queue", Kind::Queue),
    ("", "rcpt", Kind::Recipient),
    ("", "vmta", Kind::Vmta),
    ("", "job", Kind::Job),
    ("", "jobid", Kind::Job),
    ("", "tenant", Kind::Tenant),
    ("", "user", Kind::User),
    ("", "provider", Kind::Domain),
    ("why", "pattern", Kind::Domain),
    ("why", "pattern", Kind::Recipient),
    ("why", "pattern", Kind::Job),
    ("why", "pattern", Kind::Tenant),
    ("show queues", "pattern", Kind::Queue),
    ("show topqueues", "pattern", Kind::Queue),
    ("show limits", "pattern", Kind::Queue),
    ("show domains", "pattern", Kind::Domain),
    ("show topdomains", "pattern", Kind::Domain),
    ("show rates", "pattern", Kind::Domain),
    ("schedule", "pattern", Kind::Queue),
    ("set queue", "pattern", Kind::Queue),
    ("disable source", "pattern", Kind::Queue),
    ("enable source", "ip", Kind::DisabledSource),
    ("pause queue", "pattern", Kind::Queue),
    ("pause job", "id", Kind::Job),
    ("pause tenant", "name", Kind::Tenant),
    ("pause user", "name", Kind::User),
    ("resume queue", "pattern", Kind::PausedQueue),
    ("resume job", "id", Kind::PausedJob),
    ("resume tenant", "name", Kind::Tenant),
    ("resume user", "name", Kind::User),
    ("wave", "target", Kind::Domain),
    ("tenant", "name", Kind::Tenant),
    ("user", "name", Kind::User),
    ("apikey", "name", Kind::ApiKey),
    ("dkim", "key", Kind::DkimKey),
    ("webhook", "name", Kind::Webhook),
    ("address move", "target", Kind::FloatingAddress),
    ("address move", "node", Kind::Node),
    ("cluster operator revoke", "name", Kind::Operator),
];

/// The names in a parsed command line.
pub(crate) fn names_in(mut matches: &ArgMatches) -> Vec<Name> {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    let command = words.join(" ");
    let name = |(_, id, kind): &(&str, &str, Kind)| {
        let text = matches.try_get_raw(id).ok()??.next()?.to_str()?;
        let fits = match kind {
            Kind::Recipient => text.contains('@'),
            Kind::Domain => !text.contains('@'),
            _ => true,
        };
        (fits && !text.is_empty()).then(|| Name { kind: *kind, text: text.to_owned() })
    };
    ARGUMENTS.iter().filter(|(start, ..)| command.starts_with(start)).filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};

    use super::*;
    use crate::cli::Cli;

    fn has_argument(command: &Command, id: &str) -> bool {
        command.get_arguments().any(|argument| argument.get_id() == id)
            || command.get_subcommands().any(|inner| has_argument(inner, id))
    }

    #[test]
    fn every_listed_argument_exists() {
        let root = Cli::command();
        for (start, id, _) in ARGUMENTS {
            let command = start.split_whitespace().try_fold(&root, Command::find_subcommand);
            assert!(command.is_some_and(|command| has_argument(command, id)), "{start} {id}");
        }
    }

    #[test]
    fn names_are_found_in_abbreviated_commands_too() {
        for (line, expected) in [
            ("status", &[][..]),
            ("sh topq a.example", &[(Kind::Queue, "a.example")]),
            ("delete --jobId j --user u", &[(Kind::Job, "j"), (Kind::User, "u")]),
            ("list --rcpt bob*", &[]),
            ("resume job j --tenant=", &[(Kind::PausedJob, "j")]),
            ("webhook show w --tenant t", &[(Kind::Tenant, "t"), (Kind::Webhook, "w")]),
        ] {
            let names = Cli::read(["mtactl"].into_iter().chain(line.split(' '))).unwrap().names;
            let names: Vec<_> = names.iter().map(|name| (name.kind, name.text.as_str())).collect();
            assert_eq!(names, expected, "{line}");
        }
    }
}
