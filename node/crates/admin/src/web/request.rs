//! What a path and its query ask for. Pure.

use std::fmt::Write as _;

use convoy_proto::admin::Sort;

/// What there is to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Status,
    Queues,
    Queue,
    Domains,
    Vmtas,
    Jobs,
    Cluster,
    Tls,
    Certificates,
}

impl Topic {
    pub(super) const ALL: [Self; 9] = [
        Self::Status,
        Self::Queues,
        Self::Queue,
        Self::Domains,
        Self::Vmtas,
        Self::Jobs,
        Self::Cluster,
        Self::Tls,
        Self::Certificates,
    ];

    /// Last part of the path: PowerMTA's wherever it has the page.
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Queues => "queues",
            Self::Queue => "queueDetail",
            Self::Domains => "domains",
            Self::Vmtas => "vmtas",
            Self::Jobs => "jobs",
            Self::Cluster => "cluster",
            Self::Tls => "tls",
            Self::Certificates => "certificates",
        }
    }

    /// Is it there for programs, too? They have the rest by `mtactl --json` and as metrics.
    const fn is_for_programs(self) -> bool {
        match self {
            Self::Status
            | Self::Queues
            | Self::Queue
            | Self::Domains
            | Self::Vmtas
            | Self::Jobs => true,
            Self::Cluster | Self::Tls | Self::Certificates => false,
        }
    }
}

/// How it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Html,
    Xml,
    Json,
}

/// Which queues of a table are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Only {
    #[default]
    All,
    Errors,
    Backoff,
    Paused,
    Connected,
}

impl Only {
    pub(super) const ALL: [Self; 5] =
        [Self::All, Self::Errors, Self::Backoff, Self::Paused, Self::Connected];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Errors => "errors",
            Self::Backoff => "backoff",
            Self::Paused => "paused",
            Self::Connected => "connected",
        }
    }
}

/// A request that can be answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) topic: Topic,
    pub(super) form: Form,
    /// Of all nodes, and not of this one alone.
    pub(super) everywhere: bool,
    pub(super) sort: Option<Sort>,
    /// Rows.
    pub(super) most: Option<u32>,
    /// `domain/vmta`, `*` allowed; empty for all.
    pub(super) queue: String,
    pub(super) only: Only,
}

impl Ask {
    /// The order as a query has it.
    pub(super) fn sort_name(&self) -> Option<&'static str> {
        match self.sort? {
            Sort::Unspecified => None,
            Sort::Name => Some("name"),
            Sort::Recipients => Some("rcpt"),
            Sort::Size => Some("size"),
        }
    }
}

/// What becomes of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// It is answered.
    Ask(Ask),
    /// A browser is sent on to there, seen from where it is.
    Onwards(String),
    /// There is no such page.
    Unknown,
    /// The query makes no sense.
    Wrong(String),
}

/// Where a path and its query lead. Pages for people are below `/ui`; the same path without it and
/// with a `format` is for programs, and without one, what browsers know from older versions.
pub(super) fn route(path: &str, query: &str) -> Route {
    let form = match parameters(query).find(|(name, _)| name == "format") {
        None => Form::Html,
        Some((_, format)) => match format.as_str() {
            "xml" => Form::Xml,
            "json" => Form::Json,
            _ => return Route::Wrong("format is xml or json".to_owned()),
        },
    };
    let onwards = |page: &str| match query {
        "" => Route::Onwards(page.to_owned()),
        query => Route::Onwards(format!("{page}?{query}")),
    };
    let (is_page, name) = match path.strip_prefix("/ui/") {
        Some(name) => (true, name),
        None => (false, path.strip_prefix('/').unwrap_or(path)),
    };
    match (is_page, name) {
        (true, "") => return onwards(Topic::Status.path()),
        (false, "ui") => return onwards("ui/status"),
        (false, "") if form == Form::Html => return onwards("ui/status"),
        _ => {}
    }
    let topic = match name {
        "" => Some(Topic::Status),
        // The queues of a domain.
        "domainDetail" => Some(Topic::Queues),
        name => Topic::ALL.into_iter().find(|topic| topic.path() == name),
    };
    match topic {
        None => Route::Unknown,
        Some(topic) if is_page => ask(topic, Form::Html, query),
        Some(_) if form == Form::Html => onwards(&format!("ui/{name}")),
        Some(topic) if topic.is_for_programs() => ask(topic, form, query),
        Some(_) => Route::Unknown,
    }
}

fn ask(topic: Topic, form: Form, query: &str) -> Route {
    let mut ask = Ask {
        topic,
        form,
        everywhere: false,
        sort: None,
        most: None,
        queue: String::new(),
        only: Only::All,
    };
    for (name, value) in parameters(query) {
        match name.as_str() {
            "queue" => ask.queue = value,
            "domain" => ask.queue = format!("{value}/*"),
            "nodes" => ask.everywhere = value == "all",
            "maxitems" => match value.parse() {
                Ok(most) => ask.most = Some(most),
                Err(_) => return Route::Wrong("maxitems is a number".to_owned()),
            },
            "sort" => match value.as_str() {
                "rcpt" => ask.sort = Some(Sort::Recipients),
                "name" => ask.sort = Some(Sort::Name),
                "size" => ask.sort = Some(Sort::Size),
                _ => return Route::Wrong("sort is rcpt, name or size".to_owned()),
            },
            "only" => match Only::ALL.into_iter().find(|only| only.name() == value) {
                Some(only) => ask.only = only,
                None => {
                    let names = Only::ALL.map(Only::name).join(", ");
                    return Route::Wrong(format!("only is one of {names}"));
                }
            },
            // Browsers and monitoring programs add what they like.
            _ => {}
        }
    }
    if ask.topic == Topic::Queue && ask.queue.is_empty() {
        return Route::Wrong("say which queue: queueDetail?queue=DOMAIN/VMTA".to_owned());
    }
    Route::Ask(ask)
}

/// Names and values of a query, or of a form.
pub(super) fn parameters(query: &str) -> impl Iterator<Item = (String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned()
}

/// A link to another page, or to the same one asked otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Link(String);

impl Link {
    /// To a page; seen from any other.
    pub(super) fn to(topic: Topic, ask: &Ask) -> Self {
        let link = Self(topic.path().to_owned());
        if ask.everywhere { link.with("nodes", "all") } else { link }
    }

    /// To the page itself, about the same queues.
    pub(super) fn again(ask: &Ask) -> Self {
        let mut link = Self::to(ask.topic, ask);
        if !ask.queue.is_empty() {
            link = link.with("queue", &ask.queue);
        }
        if ask.only != Only::All {
            link = link.with("only", ask.only.name());
        }
        link
    }

    /// The same with a parameter more.
    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.0.push(if self.0.contains('?') { '&' } else { '?' });
        self.0.push_str(name);
        self.0.push('=');
        for byte in value.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~*/".contains(&byte) {
                self.0.push(char::from(byte));
            } else {
                // Writing into a string does not fail.
                let _ = write!(self.0, "%{byte:02X}");
            }
        }
        self
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(topic: Topic, form: Form) -> Ask {
        match ask(topic, form, "queue=x") {
            Route::Ask(ask) => Ask { queue: String::new(), ..ask },
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn pages_are_below_ui_and_programs_name_a_format() {
        let onwards = |to: &str| Route::Onwards(to.to_owned());
        let found = |topic, form| Route::Ask(asked(topic, form));
        for (path, query, expected) in [
            ("/", "", onwards("ui/status")),
            ("/", "format=xml", found(Topic::Status, Form::Xml)),
            ("/ui", "", onwards("ui/status")),
            ("/ui/", "nodes=all", onwards("status?nodes=all")),
            ("/ui/status", "", found(Topic::Status, Form::Html)),
            ("/status", "format=json", found(Topic::Status, Form::Json)),
            ("/status", "", onwards("ui/status")),
            ("/queues", "queue=*/v", onwards("ui/queues?queue=*/v")),
            ("/vmtas", "format=xml&x=1", found(Topic::Vmtas, Form::Xml)),
            ("/ui/cluster", "", found(Topic::Cluster, Form::Html)),
            ("/cluster", "format=json", Route::Unknown),
            ("/nothing", "", Route::Unknown),
            ("/ui/nothing", "", Route::Unknown),
            ("/ui/../status", "", Route::Unknown),
            ("//evil.example", "", Route::Unknown),
            ("/configFile", "op=read", Route::Unknown),
        ] {
            assert_eq!(route(path, query), expected, "{path}?{query}");
        }
    }

    #[test]
    fn parameters_are_read_or_refused() {
        let expected = Ask {
            everywhere: true,
            sort: Some(Sort::Size),
            most: Some(5),
            queue: "a b/<é>".to_owned(),
            only: Only::Backoff,
            ..asked(Topic::Queues, Form::Json)
        };
        let query = "format=json&queue=a+b%2F%3c%C3%A9%3E&nodes=all&sort=size&maxitems=5\
                     &only=backoff&_=17&&";
        assert_eq!(route("/queues", query), Route::Ask(expected));
        let domain = Ask { queue: "a.example/*".into(), ..asked(Topic::Queues, Form::Xml) };
        assert_eq!(route("/domainDetail", "domain=a.example&format=xml"), Route::Ask(domain));
        for query in ["format=yaml", "sort=up", "maxitems=-1", "only=some", "maxitems=9999999999"] {
            let wrong = matches!(route("/ui/queues", query), Route::Wrong(_));
            assert!(wrong, "{query}");
        }
        assert!(matches!(route("/ui/queueDetail", ""), Route::Wrong(_)));
    }

    #[test]
    fn any_text_comes_back_from_a_link() {
        for text in ["a.example/{default}", "<script>&\"'", "100% é+=#?", "%41", "\u{0}\n", ""] {
            let link = Link::to(Topic::Queue, &asked(Topic::Status, Form::Html));
            let link = link.with("queue", text).with("x", "y");
            let query = link.as_str().strip_prefix("queueDetail?").unwrap();
            let found = parameters(query).collect::<Vec<_>>();
            assert_eq!(found, [("queue".into(), text.to_owned()), ("x".into(), "y".into())]);
            assert!(link.as_str().is_ascii() && !link.as_str().contains(['<', '"', ' ']));
        }
        let odd: Vec<_> = parameters("%é%4%zz%").collect();
        assert_eq!(odd, [("%é%4%zz%".to_owned(), String::new())]);
    }
}
