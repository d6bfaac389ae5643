//! The web console under `/console`, and the HTML of the web monitor.
//!
//! A page calls the gRPC services in process, with the role of its visitor, and renders the replies
//! with a template from `templates/`. The scripts in `assets/` refresh parts of a page and draw its
//! charts. Templates and assets are compiled into the binary.

mod access;
mod actions;
mod assets;
mod calls;
mod causes;
mod chart;
mod context;
mod figures;
mod frame;
mod links;
mod login;
mod monitor;
mod notice;
mod pages;
mod parameters;
mod response;
mod routes;
mod sessions;

pub use axum::Router;

pub use self::monitor::TEMPLATES;
pub use self::routes::routes;
