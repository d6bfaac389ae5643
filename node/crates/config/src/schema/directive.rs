//! The schema of a directive: one row of the directive table, from which the parser, validation,
//! help and manual are derived.

/// The definition of a directive: its name, scopes, arguments and documentation.
#[derive(Clone, Copy, Debug)]
pub struct Directive {
    /// Keyword, lower case.
    pub name: &'static str,
    /// The sections in which the directive is allowed.
    pub scopes: &'static [Scope],
    /// Arguments in order.
    pub args: &'static [Arg],
    /// The default value in configuration syntax; empty if there is none.
    pub default: &'static str,
    /// Whether the directive may be repeated in a section, with its values accumulating. Otherwise
    /// the last occurrence wins.
    pub repeats: bool,
    /// Whether Convoy implements the directive, ignores it or treats it as an alias.
    pub support: Support,
    /// When a change takes effect.
    pub applies: Applies,
    /// Whether a top-level directive belongs in the cluster's shared configuration or in the node's
    /// own file. Inside a section, the section decides: see [`Directive::home_in`].
    pub home: ConfigPlacement,
    /// The first version of PowerMTA (according to its guide) or of Convoy that has the directive,
    /// such as `4.5`, `5.0`, `5.0r8` or `convoy 0.1`.
    pub since: &'static str,
    /// One paragraph for the manual.
    pub doc: &'static str,
    /// An example line for a configuration file.
    pub example: &'static str,
}

/// How Convoy supports a directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The directive takes effect.
    Active,
    /// The directive is accepted but deliberately has no effect, for instance because it tunes
    /// PowerMTA's threads. The text gives the reason and is shown once, as a warning.
    Moot(&'static str),
    /// An old spelling of another directive.
    Alias(&'static str),
}

/// When a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    /// When the configuration is reloaded with `mtactl reload`.
    Live,
    /// At the next start.
    Restart,
}

/// Where a directive or section belongs when the nodes of a cluster share a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigPlacement {
    /// In the configuration that all nodes share.
    Shared,
    /// In each node's own file, because it is specific to that host.
    NodeLocal,
    /// In either place; the node's own file takes precedence.
    Overridable,
    /// In both places, because the directive only includes other files.
    Anywhere,
}

/// A section of the language.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    Global,
    SmtpListener,
    Source,
    SourceGroup,
    SmtpUser,
    Domain,
    VirtualMta,
    VirtualMtaPool,
    CircuitBreaker,
    AcctFile,
    Spool,
    BounceProcessor,
    FeedbackLoopProcessor,
    AddressList,
    EmailPatterns,
    PatternList,
    SmtpPatternList,
    RewriteList,
    DomainKeyList,
    BounceCategoryPatterns,
    MxRollupList,
    Dns,
    TransmissionsApi,
    TransmissionsApiListener,
    ContentFilter,
    Proxy,
    Vault,
    Signals,
    SignalsFilter,
    GmImprinter,
}

/// The argument that a section's opening tag takes after its name. The text is the argument's label
/// in the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagArgument {
    None,
    Optional(&'static str),
    Required(&'static str),
}

/// One argument of a directive.
#[derive(Clone, Copy, Debug)]
pub struct Arg {
    /// The argument's label in the manual: `FILE`, `N`, `TIME`.
    pub label: &'static str,
    /// The type of value that is accepted.
    pub kind: Kind,
    /// Whether the argument may be omitted.
    pub optional: bool,
}

/// The type of an argument. The parser checks the value against it and reports what was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `yes`, `no`, `true`, `false`.
    Bool,
    /// A whole number in a range, both ends included.
    Integer { min: u64, max: u64 },
    /// An integer in an inclusive range, or `unlimited`.
    IntegerOrUnlimited { min: u64, max: u64 },
    /// `250M`, `10k`, a bare number of bytes.
    Size,
    /// A size, or `unlimited` or `0` for no limit.
    SizeOrUnlimited,
    /// `4d12h`, `300s`, a bare number of seconds.
    Time,
    /// A duration, or `never`.
    TimeOrNever,
    /// One or more durations, separated by commas.
    TimeList,
    /// `unlimited`, `0`, `250/h`, `1/20m`.
    Rate,
    /// `10g/2h`, or `unlimited`.
    DataRate,
    /// Key exchange groups separated by colons.
    Groups,
    /// One of these words, case-insensitive.
    Choice(&'static [&'static str]),
    /// A boolean or a duration (`bounce-upon-no-mx`: `yes`, `no`, TIME).
    BoolOrTime,
    /// One word or quoted string.
    Word,
    /// The rest of the line. If it is a single quoted string, the quotes are removed.
    Rest,
    /// Words separated by commas to the end of the line; `""` is the empty list.
    List,
    /// A file or directory name.
    Path,
    /// An IP address.
    Address,
    /// An IP address with an optional port: `127.0.0.1:5353`, `[::1]:5353`.
    Endpoint,
    /// An IP address and a port: `127.0.0.1:2526`, `[::1]:2526`.
    Socket,
    /// A `HOST:PORT` that other hosts can reach.
    Reach,
    /// The name of a failure zone.
    Zone,
    /// An address with a prefix length, abbreviated forms included (`0/0`, `10.1.0/24`).
    Network,
    /// `ADDRESS[:PORT]` or `[v6]:PORT`, or a network with a port, which listeners also accept.
    Listen,
    /// A host or domain name.
    Host,
    /// `*`, `domain`, `*.domain`, `[*.]domain`, `[ip/mask]`, `$macro`.
    DomainPattern,
    /// A mail address.
    Email,
    /// `/REGEX/`, case-insensitive.
    Regex,
    /// `/REGEX/` or a mail address.
    EmailOrRegex,
    /// The name of a virtual MTA, pool, source or list, as one word.
    Name,
    /// Accounting record types, by their short or long names, separated by commas.
    RecordTypes,
    /// A record type, then a field list.
    RecordFields,
    /// `key=value` words (`source=NAME`, `tls=yes`).
    Options(&'static [&'static str]),
    /// Non-empty text with its own grammar, which is validated where it is used.
    Special,
}

/// Builder methods. A row is written as `Directive::new(..)` followed by whatever differs from the
/// defaults: not repeatable, no default value, [`Support::Active`], [`Applies::Live`], known since
/// 4.5.
impl Directive {
    /// Creates a row. The caller must add `doc` and `example`; a test rejects rows without them.
    #[must_use]
    pub const fn new(name: &'static str, scopes: &'static [Scope], args: &'static [Arg]) -> Self {
        Self {
            name,
            scopes,
            args,
            default: "",
            repeats: false,
            support: Support::Active,
            applies: Applies::Live,
            home: ConfigPlacement::Shared,
            since: "4.5",
            doc: "",
            example: "",
        }
    }

    /// Sets the value that applies when the directive is absent.
    #[must_use]
    pub const fn default(mut self, value: &'static str) -> Self {
        self.default = value;
        self
    }

    /// Allows the directive to be repeated, with its values accumulating.
    #[must_use]
    pub const fn repeated(mut self) -> Self {
        self.repeats = true;
        self
    }

    /// Marks the directive as accepted but without effect. `why` is the reason shown to the
    /// operator.
    #[must_use]
    pub const fn moot(mut self, why: &'static str) -> Self {
        self.support = Support::Moot(why);
        self
    }

    /// Marks the directive as an old spelling of `target`, which takes the same arguments.
    #[must_use]
    pub const fn alias_of(mut self, target: &'static str) -> Self {
        self.support = Support::Alias(target);
        self
    }

    /// Marks the directive as taking effect only after a restart.
    #[must_use]
    pub const fn at_restart(mut self) -> Self {
        self.applies = Applies::Restart;
        self
    }

    /// Marks the directive as host-specific: it belongs in each node's own file.
    #[must_use]
    pub const fn node_local(mut self) -> Self {
        self.home = ConfigPlacement::NodeLocal;
        self
    }

    /// Marks the directive as shared, but lets a node override it in its own file.
    #[must_use]
    pub const fn overridable(mut self) -> Self {
        self.home = ConfigPlacement::Overridable;
        self
    }

    /// Allows the directive in both the shared configuration and a node's own file.
    #[must_use]
    pub const fn anywhere(mut self) -> Self {
        self.home = ConfigPlacement::Anywhere;
        self
    }

    /// Which file of a cluster's configuration the directive belongs in when it is used in `scope`.
    #[must_use]
    pub const fn home_in(&self, scope: Scope) -> ConfigPlacement {
        match (scope, self.home) {
            (Scope::Global, home) | (_, home @ ConfigPlacement::Anywhere) => home,
            (
                _,
                ConfigPlacement::Shared | ConfigPlacement::NodeLocal | ConfigPlacement::Overridable,
            ) => scope.home(),
        }
    }

    /// Sets the first version known to have the directive.
    #[must_use]
    pub const fn since(mut self, version: &'static str) -> Self {
        self.since = version;
        self
    }

    /// Sets the directive's paragraph in the manual.
    #[must_use]
    pub const fn doc(mut self, paragraph: &'static str) -> Self {
        self.doc = paragraph;
        self
    }

    /// Sets the example line.
    #[must_use]
    pub const fn example(mut self, line: &'static str) -> Self {
        self.example = line;
        self
    }
}

/// The documentation of a section. [`Scope`] defines where it may be opened and which argument its
/// tag takes.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The scope of the section's directives; its tag is [`Scope::tag`].
    pub scope: Scope,
    /// Whether Convoy implements the section. Never [`Support::Alias`].
    pub support: Support,
    /// The first version known to have the section.
    pub since: &'static str,
    /// One paragraph for the manual.
    pub doc: &'static str,
    /// An example of the opening tag.
    pub example: &'static str,
}

impl Arg {
    /// A required argument.
    #[must_use]
    pub const fn required(label: &'static str, kind: Kind) -> Self {
        Self { label, kind, optional: false }
    }

    /// An optional argument.
    #[must_use]
    pub const fn optional(label: &'static str, kind: Kind) -> Self {
        Self { label, kind, optional: true }
    }
}

impl Scope {
    /// All sections, in the order of the manual.
    pub const ALL: [Self; 30] = [
        Self::Global,
        Self::SmtpListener,
        Self::Source,
        Self::SourceGroup,
        Self::SmtpUser,
        Self::Domain,
        Self::VirtualMta,
        Self::VirtualMtaPool,
        Self::CircuitBreaker,
        Self::AcctFile,
        Self::Spool,
        Self::BounceProcessor,
        Self::FeedbackLoopProcessor,
        Self::AddressList,
        Self::EmailPatterns,
        Self::PatternList,
        Self::SmtpPatternList,
        Self::RewriteList,
        Self::DomainKeyList,
        Self::BounceCategoryPatterns,
        Self::MxRollupList,
        Self::Dns,
        Self::TransmissionsApi,
        Self::TransmissionsApiListener,
        Self::ContentFilter,
        Self::Proxy,
        Self::Vault,
        Self::Signals,
        Self::SignalsFilter,
        Self::GmImprinter,
    ];

    /// The section that a tag opens. Tags are case-insensitive.
    #[must_use]
    pub fn of_tag(tag: &str) -> Option<Self> {
        // `sparkpost-analytics` is the older name of `signals`.
        let tag = if tag.eq_ignore_ascii_case("sparkpost-analytics") { "signals" } else { tag };
        Self::ALL.into_iter().find(|s| *s != Self::Global && s.tag().eq_ignore_ascii_case(tag))
    }

    /// The argument that the opening tag takes after its name.
    #[must_use]
    pub const fn tag_argument(self) -> TagArgument {
        match self {
            Self::SmtpListener => TagArgument::Required("ADDRESS:PORT"),
            Self::Source => TagArgument::Required("NETWORK or NAME"),
            Self::Domain => TagArgument::Required("DOMAIN"),
            Self::AcctFile => TagArgument::Required("FILE or |COMMAND"),
            Self::Spool => TagArgument::Required("DIRECTORY"),
            Self::TransmissionsApiListener => TagArgument::Required("ADDRESS:PORT"),
            Self::SourceGroup
            | Self::SmtpUser
            | Self::VirtualMta
            | Self::VirtualMtaPool
            | Self::CircuitBreaker
            | Self::PatternList
            | Self::SmtpPatternList
            | Self::RewriteList
            | Self::DomainKeyList
            | Self::ContentFilter
            | Self::Proxy => TagArgument::Required("NAME"),
            Self::AddressList | Self::SignalsFilter => TagArgument::Optional("NAME"),
            Self::Global
            | Self::BounceProcessor
            | Self::FeedbackLoopProcessor
            | Self::EmailPatterns
            | Self::BounceCategoryPatterns
            | Self::MxRollupList
            | Self::Dns
            | Self::TransmissionsApi
            | Self::Vault
            | Self::Signals
            | Self::GmImprinter => TagArgument::None,
        }
    }

    /// Whether this section may be nested directly in `outer`.
    #[must_use]
    pub const fn allowed_in(self, outer: Self) -> bool {
        match self {
            Self::Domain => {
                matches!(outer, Self::Global | Self::VirtualMta | Self::VirtualMtaPool)
            }
            Self::AddressList => {
                matches!(outer, Self::Global | Self::BounceProcessor | Self::FeedbackLoopProcessor)
            }
            Self::EmailPatterns => {
                matches!(outer, Self::BounceProcessor | Self::FeedbackLoopProcessor)
            }
            Self::SignalsFilter => matches!(outer, Self::Global | Self::Signals),
            Self::TransmissionsApiListener => {
                matches!(outer, Self::Global | Self::TransmissionsApi)
            }
            _ => matches!(outer, Self::Global),
        }
    }

    /// Which file of a cluster's configuration the whole section belongs in. The top level exists
    /// in both.
    #[must_use]
    pub const fn home(self) -> ConfigPlacement {
        match self {
            Self::Global => ConfigPlacement::Anywhere,
            Self::SmtpListener | Self::TransmissionsApiListener | Self::Spool => {
                ConfigPlacement::NodeLocal
            }
            Self::Source
            | Self::SourceGroup
            | Self::SmtpUser
            | Self::Domain
            | Self::VirtualMta
            | Self::VirtualMtaPool
            | Self::CircuitBreaker
            | Self::AcctFile
            | Self::BounceProcessor
            | Self::FeedbackLoopProcessor
            | Self::AddressList
            | Self::EmailPatterns
            | Self::PatternList
            | Self::SmtpPatternList
            | Self::RewriteList
            | Self::DomainKeyList
            | Self::BounceCategoryPatterns
            | Self::MxRollupList
            | Self::Dns
            | Self::TransmissionsApi
            | Self::ContentFilter
            | Self::Proxy
            | Self::Vault
            | Self::Signals
            | Self::SignalsFilter
            | Self::GmImprinter => ConfigPlacement::Shared,
        }
    }

    /// Name of the section's tag; empty for the top level.
    #[must_use]
    pub const fn tag(self) -> &'static str {
        match self {
            Self::Global => "",
            Self::SmtpListener => "smtp-listener",
            Self::Source => "source",
            Self::SourceGroup => "source-group",
            Self::SmtpUser => "smtp-user",
            Self::Domain => "domain",
            Self::VirtualMta => "virtual-mta",
            Self::VirtualMtaPool => "virtual-mta-pool",
            Self::CircuitBreaker => "circuit-breaker",
            Self::AcctFile => "acct-file",
            Self::Spool => "spool",
            Self::BounceProcessor => "bounce-processor",
            Self::FeedbackLoopProcessor => "feedback-loop-processor",
            Self::AddressList => "address-list",
            Self::EmailPatterns => "email-patterns",
            Self::PatternList => "pattern-list",
            Self::SmtpPatternList => "smtp-pattern-list",
            Self::RewriteList => "rewrite-list",
            Self::DomainKeyList => "domain-key-list",
            Self::BounceCategoryPatterns => "bounce-category-patterns",
            Self::MxRollupList => "mx-rollup-list",
            Self::Dns => "dns",
            Self::TransmissionsApi => "transmissions-api",
            Self::TransmissionsApiListener => "transmissions-api-listener",
            Self::ContentFilter => "content-filter",
            Self::Proxy => "proxy",
            Self::Vault => "vault",
            Self::Signals => "signals",
            Self::SignalsFilter => "signals-filter",
            Self::GmImprinter => "gm-imprinter",
        }
    }
}
