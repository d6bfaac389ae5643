//! What the URL of a report asks for, and the URLs that lead on from it. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use convoy_presentation::outcome_report::Question;
use convoy_proto::labels::{self, DEFERRED, DELIVERED, LABELS, OUTCOMES};
use convoy_proto::outcomes::Label;

use crate::links;
use crate::parameters::Parameters;

/// The parameters that are not filters. `sort` also selects the outcome of the chart.
const OPTIONS: [&str; 7] = ["by", "since", "until", "time_zone", "compare", "times", "sort"];

/// By default, a report is grouped by the first of these that has no filter.
pub(super) const GROUPINGS: [Label; 6] =
    [Label::Provider, Label::Source, Label::Tenant, Label::Job, Label::Sender, Label::Reply];

/// The labels that only failures have.
const OF_FAILURES: [Label; 5] =
    [Label::Category, Label::Status, Label::Cause, Label::Scope, Label::Reply];

/// The labels by which the history can be searched.
const SEARCHABLE: [Label; 7] = [
    Label::Outcome,
    Label::Category,
    Label::Status,
    Label::Provider,
    Label::Source,
    Label::Job,
    Label::Tenant,
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::pages) struct Selection {
    options: BTreeMap<&'static str, String>,
    /// The values of one label are alternatives.
    pub(super) filters: BTreeSet<(Label, String)>,
}

impl Selection {
    pub(super) fn parse(parameters: &Parameters) -> Self {
        let given = |name: &str| parameters.get(name);
        let mut it =
            OPTIONS.into_iter().fold(Self::default(), |it, name| it.with(name, given(name)));
        // The last pair is the form's new filter.
        for (name, value) in parameters.pairs().chain([(given("filter"), given("value"))]) {
            if name == "none" {
                let lacking = value.split(',').filter_map(labels::parse);
                it.filters.extend(lacking.map(|label| (label, String::new())));
            } else if let Some(label) = labels::parse(name).filter(|_| !value.is_empty()) {
                it.filters.insert((label, value.to_owned()));
            }
        }
        // The URLs of earlier releases select one value of `by`, and have a `span`.
        if !given("name").is_empty() || given("none") == "1" {
            let label = labels::parse(given("by")).unwrap_or(Label::Provider);
            it = it.only(label, given("name")).with("by", "");
            if label == Label::Job {
                it = it.only(Label::Tenant, given("tenant"));
            }
        }
        match (given("since"), given("span")) {
            ("", "week") => it.with("since", "7d"),
            ("", "month") => it.with("since", "30d"),
            _ => it,
        }
    }

    pub(super) fn get(&self, option: &str) -> &str {
        self.options.get(option).map_or("", String::as_str)
    }

    /// A copy with another value of an option. The empty value is the default.
    pub(in crate::pages) fn with(&self, option: &'static str, value: &str) -> Self {
        let mut other = self.clone();
        other.options.insert(option, value.to_owned());
        other.options.retain(|_, value| !value.is_empty());
        other
    }

    /// Replaces the filter on a label.
    pub(in crate::pages) fn only(mut self, label: Label, value: &str) -> Self {
        self.filters.retain(|it| it.0 != label);
        self.filters.insert((label, value.to_owned()));
        self
    }

    pub(super) fn values(&self, label: Label) -> Vec<&str> {
        self.filters.iter().filter(|it| it.0 == label).map(|it| it.1.as_str()).collect()
    }

    /// The names of the labels and of the unit of time by which the table is grouped.
    pub(super) fn by(&self) -> Vec<&str> {
        if self.get("by").is_empty() {
            let open = GROUPINGS.into_iter().find(|label| self.values(*label).len() != 1);
            return vec![labels::name(open.unwrap_or(Label::Outcome))];
        }
        self.get("by").split(',').map(str::trim).collect()
    }

    /// Whether a row of this grouping has both the deliveries and the failures of its mail.
    pub(super) fn keeps_outcomes_together(&self, by: &[Label]) -> bool {
        let mut used = self.filters.iter().map(|it| &it.0).chain(by);
        !used.any(|it| matches!(it, Label::Outcome | Label::Attempted) || OF_FAILURES.contains(it))
    }

    /// The one outcome in the chart. `None` stands for all that the filters select.
    pub(super) fn charted(&self) -> Option<&'static str> {
        let by: Vec<Label> = self.by().into_iter().filter_map(labels::parse).collect();
        let usual = if self.keeps_outcomes_together(&by) {
            Some(DELIVERED)
        } else {
            (self.keeps_outcomes_together(&[]) && !by.contains(&Label::Outcome)).then_some(DEFERRED)
        };
        let chosen = self.sort().map(|at| OUTCOMES[at]).or(usual);
        chosen.filter(|_| self.values(Label::Outcome).is_empty())
    }

    /// The position in [`OUTCOMES`] of the outcome by which the rows are ordered.
    pub(super) fn sort(&self) -> Option<usize> {
        OUTCOMES.iter().position(|outcome| *outcome == self.get("sort"))
    }

    /// The question for all rows of the table.
    pub(in crate::pages) fn question(&self) -> Question {
        let filters = LABELS.map(|label| labels::filter(label, &self.values(label)));
        Question {
            since: self.get("since").to_owned(),
            until: self.get("until").to_owned(),
            time_zone: self.get("time_zone").to_owned(),
            by: self.by().into_iter().map(str::to_owned).collect(),
            filters: filters.into_iter().filter(|it| !it.values.is_empty()).collect(),
            compare: self.get("compare") == "true",
            times: self.get("times") != "false",
            max_items: 0,
        }
    }

    pub(super) fn pairs(&self) -> Vec<(&str, &str)> {
        let filters = self.filters.iter().map(|(label, value)| match value.as_str() {
            "" => ("none", labels::name(*label)),
            value => (labels::name(*label), value),
        });
        self.options.iter().map(|(name, value)| (*name, value.as_str())).chain(filters).collect()
    }

    pub(in crate::pages) fn url(&self) -> String {
        links::page("reports", &self.pairs())
    }

    /// The URL of the search for the messages that also meet `more`, if a search has every filter.
    pub(super) fn search(&self, more: &[(&str, &str)]) -> Option<String> {
        let (mut own, mut none) = (Vec::new(), Vec::new());
        for label in SEARCHABLE {
            match self.values(label)[..] {
                [""] if !OF_FAILURES.contains(&label) => none.push(labels::name(label)),
                [value] if !value.is_empty() => own.push((labels::name(label), value)),
                _ => {}
            }
        }
        let (is_whole, none) = (own.len() + none.len() == self.filters.len(), none.join(","));
        own.push(("none", none.as_str()));
        is_whole.then(|| links::page("messages", &[&own[..], more].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Selection {
        let query = url.trim_start_matches("/console/reports?");
        Selection::parse(&Parameters::parse(query.as_bytes()).unwrap())
    }

    #[test]
    fn a_url_keeps_every_filter() {
        for value in ["", " a,b&c=d ", "1"] {
            let mut selection = Selection::default().with("since", "7d");
            for label in LABELS {
                selection = selection.only(label, value);
                assert_eq!(parse(&selection.url()), selection);
            }
        }
    }

    #[test]
    fn released_urls_and_the_form_become_filters() {
        for (given, same) in [
            ("by=job&name=a&span=month", "job=a&none=tenant&since=30d"),
            ("by=job&name=a&tenant=b", "job=a&tenant=b"),
            ("by=source&none=1&span=week", "none=source&since=7d"),
            ("name=a.test", "provider=a.test"),
            ("pool=a&filter=pool&value=+b", "pool=a&pool=b"),
            ("filter=pool&value=&since=", ""),
        ] {
            assert_eq!(parse(given), parse(same), "{given}");
        }
    }

    #[test]
    fn a_search_is_offered_only_if_it_has_every_filter() {
        for query in ["pool=a", "tenant=a&tenant=b", "none=status", "job=a&reply=b"] {
            assert_eq!(parse(query).search(&[]), None, "{query}");
        }
    }
}
