//! The columns of accounting files, and their names.

/// The columns that commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Kind,
    Logged,
    Queued,
    Orig,
    Rcpt,
    Status,
    Answer,
    Category,
    SourceIp,
    Vmta,
    Job,
    Queue,
    Tls,
    Tenant,
    Pool,
    DestinationIp,
    Server,
    OriginalRcpt,
    /// The `X-job` header, which holds the job in FBL complaints and other reports about a message.
    JobHeader,
}

/// Column names as in header lines, in the order of [`Column`].
pub(super) const NAMES: [&str; 19] = [
    "type",
    "timeLogged",
    "timeQueued",
    "orig",
    "rcpt",
    "dsnStatus",
    "dsnDiag",
    "bounceCat",
    "dlvSourceIp",
    "vmta",
    "jobId",
    "queue",
    "dlvTlsProtocol",
    "tenant",
    "vmtaPool",
    "dlvDestinationIp",
    "dsnMta",
    "orcpt",
    "header_X-job",
];

impl Column {
    /// The column's name in a header line.
    pub(crate) const fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}
