//! The directive for notifications about findings.

use super::shorthand::GLOBAL;
use crate::schema::directive::{Arg, Directive, Kind};

const TARGET: &[Arg] = &[
    Arg::required("KIND", Kind::Choice(&["mail", "slack", "mattermost", "alertmanager"])),
    Arg::required("TARGET", Kind::Word),
    Arg::optional("TIME", Kind::Time),
];

pub(super) const TABLE: &[Directive] = &[Directive::new("notify", GLOBAL, TARGET)
    .repeated()
    .since("convoy 0.5")
    .example("notify mail ops@example.com")
    .doc(
        "Send a notification when a finding has lasted for TIME, and another when it has been \
         absent for as long. TIME is 2m by default, and at most 1d. TARGET is a mail address, the \
         URL of an incoming webhook of Slack or Mattermost, or the URL of Alertmanager, which may \
         have USER:PASSWORD@ before the host. There can be 8 targets. Check them with mtactl \
         notify test.",
    )];
