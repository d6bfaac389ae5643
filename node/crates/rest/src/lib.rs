//! The REST API under `/api/v1`.
//!
//! A route converts its request, calls the gRPC service in process and converts the reply. The
//! services validate and decide. The OpenAPI description is generated from the routes.

mod access;
mod api;
mod backend;
mod error;
mod extract;
mod operation;
mod routes;
mod scan;
mod sparkpost;
mod timeouts;
mod values;

pub use self::api::Api;
pub use self::routes::description;

#[cfg(test)]
mod tests;
