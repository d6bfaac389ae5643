//! What the layout shows around every page: the menu, the visitor and the result of an action.

use convoy_base::clock::Timestamp;
use convoy_base::id::Role;
use convoy_proto::format::time_zoned;

use crate::context::Context;
use crate::links::{self, Login};
use crate::notice::Notice;
use crate::parameters::Parameters;

/// An entry of the menu.
pub(crate) struct MenuItem {
    pub(crate) path: &'static str,
    pub(crate) title: &'static str,
    /// The key that opens the page when it is pressed after `g`.
    pub(crate) key: char,
    /// The outline of a 24 by 24 icon, as SVG path data.
    pub(crate) icon: &'static str,
}

const fn item(path: &'static str, title: &'static str, key: char, icon: &'static str) -> MenuItem {
    MenuItem { path, title, key, icon }
}

/// The pages, grouped by task.
pub(crate) const MENU: [(&str, &[MenuItem]); 5] = [
    ("Health", &HEALTH),
    ("Mail", &MAIL),
    ("Deliverability", &DELIVERABILITY),
    ("Customers", &CUSTOMERS),
    ("Cluster", &CLUSTER),
];

const HEALTH: [MenuItem; 2] = [
    item("", "Overview", 'o', "M3 12h4l3-8 4 16 3-8h4"),
    item("findings", "Findings", 'h', "M12 3l10 18H2zM12 10v5M12 18v.1"),
];
const MAIL: [MenuItem; 4] = [
    item("queues", "Queues", 'q', "M4 6h16M4 12h16M4 18h10"),
    item("jobs", "Jobs", 'j', "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5"),
    item("messages", "Messages", 'm', "M3 5h18v14H3zM3 7l9 6 9-6"),
    item("pauses", "Pauses", 'u', "M6 5h4v14H6zM14 5h4v14h-4z"),
];
const DELIVERABILITY: [MenuItem; 5] = [
    item("reports", "Reports", 'r', "M4 20h16M7 20v-7M12 20V5M17 20v-10"),
    item("providers", "Providers", 'p', "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z"),
    item("sources", "Source addresses", 'i', "M3 9h6v6H3zM9 12h12M9 10l11-6M9 14l11 6"),
    item("suppression", "Suppression", 's', "M3 12a9 9 0 1018 0 9 9 0 10-18 0M6 6l12 12"),
    item("tls", "TLS", 'l', "M5 11h14v10H5zM8 11V7a4 4 0 018 0v4"),
];
const CUSTOMERS: [MenuItem; 4] = [
    item("senders", "Senders", 'f', "M21 3L3 10l8 3 3 8zM11 13L21 3"),
    item("tenants", "Tenants", 't', "M4 21V4h10v17M14 10h6v11M2 21h20M8 8h2M8 12h2M8 16h2"),
    item("credentials", "Credentials", 'k', "M3 15a4 4 0 108 0 4 4 0 10-8 0M10 12l9-8M16 7l3 3"),
    item("webhooks", "Webhooks", 'w', "M14 4h6v6M20 4l-9 9M18 14v6H4V6h6"),
];
const CLUSTER: [MenuItem; 4] = [
    item("nodes", "Nodes", 'n', "M4 4h16v6H4zM4 14h16v6H4zM8 7h1M8 17h1"),
    item("certificates", "Certificates", 'e', "M6 9a6 6 0 1012 0A6 6 0 106 9M9 14v7l3-2 3 2v-7"),
    item("configuration", "Configuration", 'c', "M4 7h16M4 17h16M9 4v6M15 14v6"),
    item("actions", "Action log", 'a', "M3 12a9 9 0 1018 0 9 9 0 10-18 0M12 7v5l3 2"),
];

/// The data of the layout.
pub(crate) struct Frame {
    /// The path of the menu entry to which the page belongs.
    pub(crate) section: &'static str,
    pub(crate) host_name: String,
    pub(crate) visitor: String,
    pub(crate) role: Role,
    pub(crate) has_session: bool,
    pub(crate) is_of_proxy: bool,
    pub(crate) csrf: String,
    pub(crate) here: String,
    /// The node's offset from UTC, such as `+0100`.
    pub(crate) zone: String,
    pub(crate) result: Option<Notice>,
    input: Parameters,
}

impl Frame {
    pub(crate) fn new(context: &Context, section: &'static str) -> Self {
        let Context { visitor, connection, .. } = context;
        let has_session = visitor.session.is_some();
        let now = time_zoned(Timestamp::now().as_millis());
        let (result, input) =
            context.shared.results.take(context.parameters.get(links::RESULT)).unzip();
        Self {
            section,
            host_name: connection.host_name.clone(),
            visitor: visitor.name.clone(),
            role: visitor.role,
            has_session,
            is_of_proxy: visitor.is_of_proxy,
            csrf: visitor.csrf_token.0.clone(),
            here: context.here.clone(),
            zone: now[now.rfind(['+', '-']).unwrap_or_default()..].to_owned(),
            result,
            input: input.unwrap_or_default(),
        }
    }

    pub(crate) fn login(&self, has_ended: bool) -> String {
        links::login(&self.here, if has_ended { Login::SessionEnded } else { Login::Wanted })
    }

    /// The link to the page that confirms an action, and then returns to this page.
    pub(crate) fn confirmation(&self, path: &str, name: &str, tenant: &str) -> String {
        links::page(path, &[("name", name), ("tenant", tenant), ("back", &self.here)])
    }

    /// What the visitor had entered into the form that was refused.
    pub(crate) fn input(&self, name: &str) -> &str {
        self.input.exact(name).unwrap_or_default()
    }

    /// Whether the page offers actions. The role is checked again for each call.
    pub(crate) fn may_act(&self) -> bool {
        self.role >= Role::Operator
    }

    /// The same for the actions on credentials.
    pub(crate) fn may_administer(&self) -> bool {
        self.role >= Role::Admin
    }
}
