//! Precedence of settings. Sections are layered from the most specific to the most general, with
//! the directive table's default as the last layer.

use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

use crate::checker::{self, Setting};
use crate::schema::directive::Scope;
use crate::syntax::value::{Rate, Value};

/// The settings of one section, by canonical directive name. A repeatable directive keeps all its
/// settings; any other keeps only the last.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    /// Sorted by name. Most sections have a few lines, and there may be 100,000 sections, so a hash
    /// table for each would take most of the memory and time of a large configuration.
    by_name: Vec<(&'static str, Vec<Setting>)>,
    /// Whether the section is `<domain *>`.
    pub(crate) is_general: bool,
    /// Whether the section belongs to the built-in rules.
    pub(crate) is_built_in: bool,
}

impl Settings {
    pub(crate) fn new(settings: impl IntoIterator<Item = Setting>) -> Self {
        let mut all = Self::default();
        all.extend(settings);
        all.by_name.shrink_to_fit();
        all
    }

    /// Adds the settings of a later section with the same tag.
    pub(crate) fn extend(&mut self, settings: impl IntoIterator<Item = Setting>) {
        for setting in settings {
            let name = setting.row.name;
            let index = self.find(name).unwrap_or_else(|index| {
                self.by_name.insert(index, (name, Vec::with_capacity(1)));
                index
            });
            let list = &mut self.by_name[index].1;
            if !setting.row.repeats || setting.values.first() == Some(&Value::Empty) {
                list.clear();
            }
            list.push(setting);
        }
    }

    /// The settings of all directives, in no particular order.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &Setting> {
        self.by_name.iter().flat_map(|(_, list)| list)
    }

    /// All settings of a directive, in file order.
    pub(crate) fn all(&self, name: &str) -> &[Setting] {
        self.find(name).map_or(&[], |index| &self.by_name[index].1)
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.by_name.binary_search_by_key(&name, |(name, _)| name)
    }
}

/// Layers of settings that are searched in order of precedence.
#[derive(Clone)]
pub(crate) struct View<'a> {
    scope: Scope,
    layers: Vec<&'a Settings>,
    /// The directives that are not read from a layer.
    masked: Vec<(&'a Settings, &'static str)>,
    /// Whether the configuration names no next hop at all, so that all mail goes to MX hosts.
    pub(crate) is_direct: bool,
}

impl<'a> View<'a> {
    /// `layers` starts with the highest precedence. Defaults come from `scope`.
    pub(crate) fn new(scope: Scope, layers: Vec<&'a Settings>) -> Self {
        Self { scope, layers, masked: Vec::new(), is_direct: false }
    }

    /// The layers other than `<domain *>` and the built-in rules.
    pub(crate) fn specific(&self) -> impl Iterator<Item = &'a Settings> + use<'a, '_> {
        self.layers.iter().copied().filter(|layer| !layer.is_general && !layer.is_built_in)
    }

    /// Whether the effective setting of a directive is in `<domain *>`.
    pub(crate) fn is_general(&self, name: &str) -> bool {
        self.layers.get(self.rank(name)).is_some_and(|layer| layer.is_general)
    }

    /// The effective setting of a directive, if the configuration has it.
    pub(crate) fn written(&self, name: &str) -> Option<&'a Setting> {
        self.last(name).filter(|_| !self.layers[self.rank(name)].is_built_in)
    }

    pub(crate) fn written_flag(&self, name: &str) -> Option<bool> {
        self.written(name).map(|_| self.flag(name))
    }

    /// Whether a directive is not set, and another line replaces its default.
    pub(crate) fn yields(&self, name: &str) -> bool {
        let others: &[&str] = match name {
            "retry-after-greylisting" | "retry-after-throttling" => &["retry-recipients-after"],
            "use-dane" => &["smtp-hosts", "smtp-tls-ca-file"],
            _ => &[],
        };
        let is_set = |other: &&str| self.written(other).is_some() && self.value(other).is_some();
        others.iter().any(is_set) && self.written(name).is_none()
    }

    /// The view `shared`, overridden by those lines of the specific layers that apply in this view.
    pub(crate) fn over(&self, mut shared: Self) -> Self {
        for layer in self.specific() {
            let names = layer.by_name.iter().map(|(name, _)| *name);
            shared.masked.extend(names.filter(|it| self.is_general(it)).map(|it| (layer, it)));
        }
        shared.layers.splice(..0, self.specific());
        shared
    }

    /// Ignores a directive in the specific layers.
    pub(crate) fn mask(&mut self, name: &'static str) {
        let layers: Vec<_> = self.specific().map(|layer| (layer, name)).collect();
        self.masked.extend(layers);
    }

    fn of_layer(&self, layer: &'a Settings, name: &str) -> &'a [Setting] {
        let is_masked = self.masked.iter().any(|it| std::ptr::eq(it.0, layer) && it.1 == name);
        if is_masked { &[] } else { layer.all(name) }
    }

    /// All settings of a directive, taken from the first layer in which it is set.
    pub(crate) fn all(&self, name: &str) -> &'a [Setting] {
        let mut lists = self.layers.iter().map(|layer| self.of_layer(layer, name));
        lists.find(|list| !list.is_empty()).unwrap_or(&[])
    }

    /// The number of layers.
    pub(crate) const fn depth(&self) -> usize {
        self.layers.len()
    }

    /// The index of the first layer that sets a directive, or the number of layers if none does.
    pub(crate) fn rank(&self, name: &str) -> usize {
        self.layers.iter().take_while(|layer| self.of_layer(layer, name).is_empty()).count()
    }

    /// The view without the layers before the index `rank`.
    pub(crate) fn starting_at(&self, rank: usize) -> Self {
        Self { layers: self.layers.iter().skip(rank).copied().collect(), ..self.clone() }
    }

    /// The effective setting of a directive.
    pub(crate) fn last(&self, name: &str) -> Option<&'a Setting> {
        self.all(name).last()
    }

    /// The first argument of the directive's effective setting, or of its default if it is not set.
    /// `None` if that argument is `""` or there is no default.
    pub(crate) fn value(&self, name: &str) -> Option<&'a Value> {
        let value = match self.last(name) {
            Some(setting) => setting.values.first(),
            None if self.yields(name) => None,
            None => checker::default(self.scope, name).first(),
        };
        value.filter(|v| **v != Value::Empty)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Bool(flag)) => *flag,
            Some(Value::Text(word)) => word == "yes" || word == "true",
            _ => false,
        }
    }

    /// Reads a limit. `None` means unlimited, which is also the meaning of 0.
    pub(crate) fn limit(&self, name: &str) -> Option<u32> {
        match self.value(name) {
            Some(Value::Integer(n)) if *n > 0 => Some(u32::try_from(*n).unwrap_or(u32::MAX)),
            _ => None,
        }
    }

    /// Reads a number; 0 if the directive has no value.
    pub(crate) fn number(&self, name: &str) -> u32 {
        match self.value(name) {
            Some(Value::Integer(n)) => u32::try_from(*n).unwrap_or(u32::MAX),
            Some(Value::Unbounded) => u32::MAX,
            _ => 0,
        }
    }

    /// Reads a size in bytes. `None` means unlimited, which is also the meaning of 0.
    pub(crate) fn size_bytes(&self, name: &str) -> Option<u64> {
        match self.value(name) {
            Some(Value::Size(n)) if *n > 0 => Some(*n),
            _ => None,
        }
    }

    /// Reads a duration. `None` means never.
    pub(crate) fn time_or_never(&self, name: &str) -> Option<Duration> {
        match self.value(name) {
            Some(Value::Time(time)) => Some(*time),
            _ => None,
        }
    }

    pub(crate) fn time(&self, name: &str) -> Duration {
        self.time_or_never(name).unwrap_or_default()
    }

    /// Reads a list of durations, which is never empty.
    pub(crate) fn times(&self, name: &str) -> Vec<Duration> {
        match self.value(name) {
            Some(Value::Times(times)) => times.clone(),
            _ => vec![self.time(name)],
        }
    }

    pub(crate) fn rate(&self, name: &str) -> Option<Rate> {
        match self.value(name) {
            Some(Value::Rate(rate)) => *rate,
            _ => None,
        }
    }

    /// Reads a rate in bytes per period. `None` means unlimited.
    pub(crate) fn data_rate(&self, name: &str) -> Option<Rate> {
        match self.value(name) {
            Some(Value::DataRate(rate)) => *rate,
            _ => None,
        }
    }

    /// Reads `NETWORK VALUE` directives in file order. `read` returns `None` for a value that means
    /// unlimited.
    pub(crate) fn per_source<T>(
        &self,
        name: &str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Vec<(IpNet, Option<T>)> {
        let line = |setting: &Setting| match setting.value(0) {
            Some(Value::Network(network)) => Some((*network, setting.value(1).and_then(&read))),
            _ => None,
        };
        self.all(name).iter().filter_map(line).collect()
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        match self.value(name) {
            Some(Value::Text(text)) => Some(text.clone()),
            _ => None,
        }
    }

    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    /// Reads a list; empty if the directive has no value.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(list)) => list.clone(),
            _ => Vec::new(),
        }
    }

    /// The first argument of each occurrence of a repeatable directive.
    pub(crate) fn texts(&self, name: &str) -> Vec<String> {
        self.all(name).iter().filter_map(|s| s.text(0)).map(str::to_owned).collect()
    }
}
