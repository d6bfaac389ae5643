//! What the routes of tenants, users and keys share: names, paging and versions.

use std::num::NonZeroU32;

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::response::{IntoResponse, Response};
use convoy_proto::objects as proto;
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

use crate::extract::IfMatch;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct Named {
    /// The name of the object.
    pub(super) name: String,
}

impl Named {
    pub(super) fn get(self) -> proto::GetRequest {
        proto::GetRequest { name: self.name }
    }

    pub(super) fn change(self, condition: IfMatch) -> proto::NameRequest {
        proto::NameRequest { name: self.name, expected_version: condition.version }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Paging {
    /// The maximum number of items; 100 by default.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    pub(super) page_size: Option<NonZeroU32>,
    /// The `next_page_token` of the previous page.
    pub(super) page_token: Option<String>,
}

impl Paging {
    pub(super) fn list(self, tenant: Option<String>) -> proto::ListRequest {
        proto::ListRequest {
            tenant,
            page_token: self.page_token.unwrap_or_default(),
            page_size: self.page_size.map_or(0, NonZeroU32::get),
            start_after: String::new(),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Owner {
    /// Only the objects of this tenant. The empty string selects those without a tenant.
    pub(super) tenant: Option<String>,
}

/// A response that consists of one object, with its version as the `ETag`.
pub(super) struct Versioned<T> {
    status: StatusCode,
    version: u64,
    object: T,
}

impl<T> Versioned<T> {
    pub(super) const fn new(version: u64, object: T) -> Self {
        Self { status: StatusCode::OK, version, object }
    }

    pub(super) fn created(self) -> Self {
        Self { status: StatusCode::CREATED, ..self }
    }
}

impl<T: Serialize> IntoResponse for Versioned<T> {
    fn into_response(self) -> Response {
        (self.status, [(ETAG, format!("\"{}\"", self.version))], Json(self.object)).into_response()
    }
}
