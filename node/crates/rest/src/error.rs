//! The one format of all error responses, and its relation to gRPC status codes.

use axum::Json;
use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tonic::{Code, Status};
use utoipa::ToSchema;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The body of every response with a status of 400 or above.
#[derive(Serialize, ToSchema)]
pub(crate) struct ErrorResponse {
    error: Error,
}

/// Why a request failed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct Error {
    code: ErrorCode,
    /// An explanation for people. Its wording may change.
    message: String,
    /// The seconds until a quota is renewed.
    #[serde(skip)]
    retry_after: Option<u64>,
}

/// The kind of an error, for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ErrorCode {
    InvalidRequest,
    Unauthenticated,
    PermissionDenied,
    TlsRequired,
    NotFound,
    MethodNotAllowed,
    RequestTimeout,
    AlreadyExists,
    VersionConflict,
    WrongState,
    LimitReached,
    EventsMissed,
    BodyTooLarge,
    UnsupportedMediaType,
    TooManyFailures,
    Internal,
    Unavailable,
}

impl ErrorCode {
    /// An error of this kind.
    pub(crate) fn because(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into(), retry_after: None }
    }

    const fn status(self) -> StatusCode {
        match self {
            Self::InvalidRequest => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::PermissionDenied | Self::TlsRequired => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::AlreadyExists
            | Self::VersionConflict
            | Self::WrongState
            | Self::LimitReached
            | Self::EventsMissed => StatusCode::CONFLICT,
            Self::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooManyFailures => StatusCode::TOO_MANY_REQUESTS,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        ErrorCode::InvalidRequest.because(message)
    }

    pub(crate) const fn code(&self) -> ErrorCode {
        self.code
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    pub(crate) const fn retry_after(&self) -> Option<u64> {
        self.retry_after
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::InvalidArgument => ErrorCode::InvalidRequest,
            Code::OutOfRange => ErrorCode::EventsMissed,
            Code::Unauthenticated => ErrorCode::Unauthenticated,
            Code::PermissionDenied => ErrorCode::PermissionDenied,
            Code::NotFound => ErrorCode::NotFound,
            Code::AlreadyExists => ErrorCode::AlreadyExists,
            Code::Aborted => ErrorCode::VersionConflict,
            Code::FailedPrecondition | Code::Unimplemented => ErrorCode::WrongState,
            Code::ResourceExhausted => ErrorCode::LimitReached,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => ErrorCode::Unavailable,
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => ErrorCode::Internal,
        };
        let wait = status.metadata().get("retry-after");
        let retry_after = wait.and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        Self { retry_after, ..code.because(status.message()) }
    }
}

/// The response carries the error and its [`ErrorCode`] as extensions.
impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let code = self.code;
        let mut response =
            (code.status(), Json(ErrorResponse { error: self.clone() })).into_response();
        let header = match code {
            ErrorCode::Unauthenticated => {
                Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
            }
            ErrorCode::Unavailable => {
                Some((RETRY_AFTER, HeaderValue::from(self.retry_after.unwrap_or(1))))
            }
            _ => None,
        };
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, value);
        }
        response.extensions_mut().insert(code);
        response.extensions_mut().insert(self);
        response
    }
}
