//! The error type of `mtactl`, and its mapping to exit codes.

use std::error::Error as _;
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use tonic::{Code, Status};

use crate::text_codec::is_unknown_call;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The socket or the cluster listener cannot be reached.
    #[error("cannot reach mtad at {place}: {reason}")]
    Unreachable { place: String, reason: String },
    /// The node replied with a gRPC error.
    #[error("{}", explain(.0))]
    Refused(Box<Status>),
    /// The command ran and found a problem. Its findings have already been printed.
    #[error("{0}")]
    Found(String),
    /// The command found no problem, but could not check everything. Its findings have already been
    /// printed.
    #[error("{0}")]
    Inconclusive(String),
    /// `cluster status --check` has printed its result, which has this exit code.
    #[error("the cluster is not known to be healthy")]
    Unhealthy(u8),
    /// An error in `mtactl` itself, such as a bad argument or an unreadable file.
    #[error("{0}")]
    Local(String),
    /// Writing to standard output failed, usually because the reader has closed the pipe.
    #[error("standard output: {0}")]
    Output(#[from] io::Error),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl Error {
    /// An error with the file at `path`.
    pub(crate) fn file(path: &Path, error: impl Display) -> Self {
        Self::Local(format!("{}: {error}", path.display()))
    }

    /// The exit code, as documented in `mtactl help basics`.
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Unreachable { .. } => ExitCode::from(3),
            Self::Inconclusive(_) => ExitCode::from(4),
            Self::Unhealthy(code) => ExitCode::from(*code),
            Self::Refused(_) | Self::Found(_) | Self::Local(_) => ExitCode::from(1),
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            Self::Output(_) => ExitCode::from(1),
        }
    }
}

/// Whether the connection ended before the node replied. tonic's own messages for this are
/// uninformative.
fn is_connection_lost(status: &Status) -> bool {
    let silent = status.code() == Code::Unavailable && status.message().is_empty();
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    let mut kinds = causes.filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    silent
        || status.message() == "transport error"
        || kinds.any(|it| it == io::ErrorKind::NotConnected)
}

/// Turns a gRPC status into a message for the operator.
fn explain(status: &Status) -> String {
    if is_unknown_call(status) {
        "this mtad does not know the command: it is older than mtactl; compare `mtactl show \
         version` and `mtactl --version`"
            .to_owned()
    } else if is_connection_lost(status) {
        "the connection to mtad broke: check its log and try again".to_owned()
    } else {
        status.message().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_call_is_told_from_a_missing_role() {
        for (status, is_too_old) in [
            (Status::unimplemented(""), true),
            (Status::permission_denied("only cluster nodes may make this call"), true),
            (Status::permission_denied("this needs the role admin"), false),
        ] {
            assert_eq!(explain(&status).contains("older than mtactl"), is_too_old, "{status}");
        }
    }
}
