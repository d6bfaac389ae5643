//! Parses the path and the query string of a page of the web monitor. Performs no I/O.

#![expect(missing_docs, reason = "most items are named after a page or a parameter")]

use convoy_proto::admin::Sort;

/// The pages of the web monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    Status,
    Queues,
    Queue,
    Domains,
    Vmtas,
    Jobs,
    Job,
    Recipients,
    /// The confirmation of a deletion.
    Deletion,
    Cluster,
    Tls,
    Certificates,
}

impl Topic {
    pub const ALL: [Self; 12] = [
        Self::Status,
        Self::Queues,
        Self::Queue,
        Self::Domains,
        Self::Vmtas,
        Self::Jobs,
        Self::Job,
        Self::Recipients,
        Self::Deletion,
        Self::Cluster,
        Self::Tls,
        Self::Certificates,
    ];

    /// The last segment of the page's path, which is PowerMTA's name wherever it has the same page.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Queues => "queues",
            Self::Queue => "queueDetail",
            Self::Domains => "domains",
            Self::Vmtas => "vmtas",
            Self::Jobs => "jobs",
            Self::Job => "jobDetail",
            Self::Recipients => "listqueue",
            Self::Deletion => "confirmDelete",
            Self::Cluster => "cluster",
            Self::Tls => "tls",
            Self::Certificates => "certificates",
        }
    }

    /// Whether the page is also available as XML and JSON. For the data of the other pages, scripts
    /// use `mtactl --json` or the metrics.
    const fn has_api(self) -> bool {
        match self {
            Self::Status
            | Self::Queues
            | Self::Queue
            | Self::Domains
            | Self::Vmtas
            | Self::Jobs
            | Self::Job
            | Self::Recipients => true,
            Self::Deletion | Self::Cluster | Self::Tls | Self::Certificates => false,
        }
    }

    /// Whether the page reads all queued mail.
    pub const fn scans(self) -> bool {
        matches!(self, Self::Recipients | Self::Deletion)
    }
}

/// The format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFormat {
    Html,
    Xml,
    Json,
}

/// A filter on the queues of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueueStateFilter {
    #[default]
    All,
    Errors,
    Backoff,
    Paused,
    Connected,
}

impl QueueStateFilter {
    pub const ALL: [Self; 5] =
        [Self::All, Self::Errors, Self::Backoff, Self::Paused, Self::Connected];

    pub const fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Errors => "errors",
            Self::Backoff => "backoff",
            Self::Paused => "paused",
            Self::Connected => "connected",
        }
    }
}

/// A parsed, valid request for a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    pub topic: Topic,
    pub form: ResponseFormat,
    /// Whether to cover all nodes instead of only this one.
    pub everywhere: bool,
    pub sort: Option<Sort>,
    /// Maximum number of rows.
    pub most: Option<u32>,
    /// A `domain/vmta` pattern, in which `*` is a wildcard. Empty for all queues.
    pub queue: String,
    pub only: QueueStateFilter,
    pub mail: Box<MailFilter>,
}

/// The parameters of `jobDetail` and `listqueue` that select mail. An empty one selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MailFilter {
    pub job_id: String,
    pub env_id: String,
    pub rcpt: String,
    pub orig: String,
}

impl PageRequest {
    /// A link to `topic` with these parameters, which keeps the choice of nodes.
    #[must_use]
    pub fn link(&self, topic: Topic, parameters: &[(&str, &str)]) -> String {
        let nodes = [("nodes", if self.everywhere { "" } else { "this" })];
        let given = nodes.iter().chain(parameters).filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
        format!("{}{}{query}", topic.path(), if query.is_empty() { "" } else { "?" })
    }

    /// A link to this page with `more` in place of its own parameters of those names.
    #[must_use]
    pub fn again(&self, more: &[(&str, &str)]) -> String {
        let MailFilter { job_id, env_id, rcpt, orig } = &*self.mail;
        let sort = SORTS.iter().find(|it| Some(it.1) == self.sort).map_or("", |it| it.0);
        let only = if self.only == QueueStateFilter::All { "" } else { self.only.name() };
        let mail = [("jobid", &**job_id), ("envid", env_id), ("rcpt", rcpt), ("orig", orig)];
        let mut own =
            [&[("queue", &*self.queue), ("only", only), ("sort", sort)], &mail[..]].concat();
        own.retain(|(name, _)| more.iter().all(|it| it.0 != *name));
        self.link(self.topic, &[&own, more].concat())
    }
}

const SORTS: [(&str, Sort); 3] =
    [("rcpt", Sort::Recipients), ("name", Sort::Name), ("size", Sort::Size)];

/// The result of routing a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Render this page.
    Page(PageRequest),
    /// Redirect to this relative URL.
    Redirect(String),
    /// There is no such page.
    Unknown,
    /// The query string is invalid, for this reason.
    BadRequest(String),
}

/// Routes a request. HTML pages are below `/ui`. The same path without `/ui` is an API request if
/// the query has a `format` parameter. Without that parameter, it is a legacy page URL and is
/// redirected to `/ui`.
pub(super) fn route(path: &str, query: &str) -> Route {
    let form = match parameters(query).find(|(name, _)| name == "format") {
        None => ResponseFormat::Html,
        Some((_, format)) => match format.as_str() {
            "xml" => ResponseFormat::Xml,
            "json" => ResponseFormat::Json,
            _ => return Route::BadRequest("format must be xml or json".to_owned()),
        },
    };
    let onwards = |page: &str| match query {
        "" => Route::Redirect(page.to_owned()),
        query => Route::Redirect(format!("{page}?{query}")),
    };
    let (is_page, name) = match path.strip_prefix("/ui/") {
        Some(name) => (true, name),
        None => (false, path.strip_prefix('/').unwrap_or(path)),
    };
    match (is_page, name) {
        (true, "") => return onwards(Topic::Status.path()),
        (false, "ui") => return onwards("ui/status"),
        (false, "") if form == ResponseFormat::Html => return onwards("ui/status"),
        _ => {}
    }
    let topic = match name {
        "" => Some(Topic::Status),
        // PowerMTA's page for the queues of one domain.
        "domainDetail" => Some(Topic::Queues),
        name => Topic::ALL.into_iter().find(|topic| topic.path() == name),
    };
    match topic {
        None => Route::Unknown,
        Some(topic) if is_page => parse_query(topic, ResponseFormat::Html, query),
        Some(_) if form == ResponseFormat::Html => onwards(&format!("ui/{name}")),
        Some(topic) if topic.has_api() => parse_query(topic, form, query),
        Some(_) => Route::Unknown,
    }
}

fn parse_query(topic: Topic, form: ResponseFormat, query: &str) -> Route {
    let mut ask = PageRequest {
        topic,
        form,
        // Exporters add up the responses of all nodes.
        everywhere: form == ResponseFormat::Html,
        sort: None,
        most: None,
        queue: String::new(),
        only: QueueStateFilter::All,
        mail: Box::default(),
    };
    for (name, value) in parameters(query) {
        match name.as_str() {
            "queue" => ask.queue = value,
            "domain" => ask.queue = format!("{value}/*"),
            "jobid" | "jobId" => ask.mail.job_id = value,
            "envid" | "envId" => ask.mail.env_id = value,
            "rcpt" => ask.mail.rcpt = value,
            "orig" => ask.mail.orig = value,
            "nodes" => ask.everywhere = value == "all",
            "maxitems" => match value.parse() {
                Ok(most) => ask.most = Some(most),
                Err(_) => return Route::BadRequest("maxitems must be a number".to_owned()),
            },
            "sort" => match SORTS.iter().find(|it| it.0 == value) {
                Some((_, sort)) => ask.sort = Some(*sort),
                None => return Route::BadRequest("sort must be rcpt, name or size".to_owned()),
            },
            "only" => match QueueStateFilter::ALL.into_iter().find(|only| only.name() == value) {
                Some(only) => ask.only = only,
                None => {
                    let names = QueueStateFilter::ALL.map(QueueStateFilter::name).join(", ");
                    return Route::BadRequest(format!("the parameter only must be one of {names}"));
                }
            },
            // Unknown parameters are ignored, because browsers and monitoring tools add their own.
            _ => {}
        }
    }
    if matches!(topic, Topic::Queue | Topic::Deletion) && ask.queue.is_empty() {
        let page = topic.path();
        return Route::BadRequest(format!("a queue is required: {page}?queue=DOMAIN/VMTA"));
    }
    if ask.topic == Topic::Job && ask.mail.job_id.is_empty() {
        return Route::BadRequest("a job is required: jobDetail?jobid=ID".to_owned());
    }
    Route::Page(ask)
}

/// Decodes the names and values of a query string or a form.
pub(super) fn parameters(query: &str) -> impl Iterator<Item = (String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(topic: Topic, form: ResponseFormat) -> PageRequest {
        match parse_query(topic, form, "queue=x") {
            Route::Page(ask) => PageRequest { queue: String::new(), ..ask },
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn pages_are_below_ui_and_api_requests_have_a_format() {
        let onwards = |to: &str| Route::Redirect(to.to_owned());
        let found = |topic, form| Route::Page(asked(topic, form));
        for (path, query, expected) in [
            ("/", "", onwards("ui/status")),
            ("/", "format=xml", found(Topic::Status, ResponseFormat::Xml)),
            ("/ui", "", onwards("ui/status")),
            ("/ui/", "nodes=all", onwards("status?nodes=all")),
            ("/ui/status", "", found(Topic::Status, ResponseFormat::Html)),
            ("/status", "format=json", found(Topic::Status, ResponseFormat::Json)),
            ("/status", "", onwards("ui/status")),
            ("/queues", "queue=*/v", onwards("ui/queues?queue=*/v")),
            ("/vmtas", "format=xml&x=1", found(Topic::Vmtas, ResponseFormat::Xml)),
            ("/ui/cluster", "", found(Topic::Cluster, ResponseFormat::Html)),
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
    fn parameters_are_parsed_or_rejected() {
        let expected = PageRequest {
            everywhere: true,
            sort: Some(Sort::Size),
            most: Some(5),
            queue: "a b/<é>".to_owned(),
            only: QueueStateFilter::Backoff,
            ..asked(Topic::Queues, ResponseFormat::Json)
        };
        let query = "format=json&queue=a+b%2F%3c%C3%A9%3E&nodes=all&sort=size&maxitems=5\
                     &only=backoff&_=17&&";
        assert_eq!(route("/queues", query), Route::Page(expected));
        let domain = PageRequest {
            queue: "a.example/*".into(),
            ..asked(Topic::Queues, ResponseFormat::Xml)
        };
        assert_eq!(route("/domainDetail", "domain=a.example&format=xml"), Route::Page(domain));
        for query in ["format=yaml", "sort=up", "maxitems=-1", "only=some", "maxitems=9999999999"] {
            let wrong = matches!(route("/ui/queues", query), Route::BadRequest(_));
            assert!(wrong, "{query}");
        }
        assert!(matches!(route("/ui/queueDetail", ""), Route::BadRequest(_)));
    }

    #[test]
    fn pages_cover_the_cluster_and_api_responses_one_node() {
        for (path, query, expected) in [
            ("/ui/queues", "", true),
            ("/ui/queues", "nodes=all", true),
            ("/ui/queues", "nodes=this", false),
            ("/queues", "format=xml", false),
            ("/queues", "format=json&nodes=all", true),
        ] {
            let Route::Page(ask) = route(path, query) else { panic!("{path}?{query}") };
            assert_eq!(ask.everywhere, expected, "{path}?{query}");
        }
    }

    #[test]
    fn link_parameters_round_trip() {
        for text in ["a.example/{default}", "<script>&\"'", "100% é+=#?", "%41", "\u{0}\n"] {
            let ask = asked(Topic::Status, ResponseFormat::Html);
            let link = ask.link(Topic::Queue, &[("queue", text), ("x", "y")]);
            let found = Vec::from_iter(parameters(link.strip_prefix("queueDetail?").unwrap()));
            assert_eq!(found, [("queue".into(), text.to_owned()), ("x".into(), "y".into())]);
        }
        let odd: Vec<_> = parameters("%é%4%zz%").collect();
        assert_eq!(odd, [("%é%4%zz%".to_owned(), String::new())]);
    }
}
