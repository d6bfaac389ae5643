//! Password hashes, API keys, sealed secrets and the record of failed logins. This crate opens no
//! files or sockets.

pub mod lockout;
pub mod login;
pub mod password;
pub mod recipient_token;
pub mod seal;
pub mod token;
