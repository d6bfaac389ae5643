//! The syntax of the configuration language: lexer, parser, macros and value types.

pub mod command_line;
mod file_reader;
pub(crate) mod floating;
pub mod host_port;
pub(crate) mod idn;
pub(crate) mod lexer;
pub(crate) mod list_file;
pub(crate) mod macros;
pub(crate) mod network;
pub(crate) mod parser;
mod pcre;
pub(crate) mod position;
pub(crate) mod regex_set;
mod typography;
pub mod url;
pub(crate) mod url_secrets;
pub(crate) mod value;
pub(crate) mod wrapped;
