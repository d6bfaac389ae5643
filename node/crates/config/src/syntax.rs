//! The syntax of the configuration language: lexer, parser, macros and value types.

pub mod command_line;
pub mod host_port;
pub(crate) mod lexer;
pub(crate) mod macros;
pub(crate) mod network;
pub(crate) mod parser;
mod pcre;
pub(crate) mod position;
pub(crate) mod regex_set;
pub mod url;
pub(crate) mod value;
