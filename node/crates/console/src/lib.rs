//! The web console under `/console`.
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
mod console;
mod context;
mod figures;
mod frame;
mod links;
mod login;
mod notice;
mod pages;
mod parameters;
mod response;
mod routes;
mod sessions;

pub use self::console::Console;
