//! Text files as editors and spreadsheets save them: encodings, line ends and invisible characters.
//! Nodes and `mtactl` share this crate, so that a pushed file means the same as a local one.

mod decode;
mod invisible;
mod pem;
mod read;
mod zone;

pub use self::decode::{
    DecodeError, INVALID, START_BYTES, check_start, check_valid, decode, decode_lines,
    decode_message,
};
pub use self::invisible::{is_invisible, visible};
pub use self::pem::repaired_pem;
pub use self::read::{read_file, read_limited};
pub use self::zone::zone_line;

// Makes Cargo rebuild this crate and its dependents when the profile changes (`deploy/profile`).
const _: Option<&str> = option_env!("CONVOY_PROFILE");
