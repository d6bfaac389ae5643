//! The released items of `convoy_text`.

use convoy_text::*;

use crate::shapes::prelude::*;

structs! {
    Decoded<'static> {
        text: Cow<'_, str>, first_guess: Option<usize>, first_guess_outside_comments: Option<usize>,
    }
}

enums! {
    DecodeError { Foreign(&'static str), BadUtf16, NotUtf8(usize) }
}

functions! {
    decode(&[u8]) -> Result<Decoded<'_>, DecodeError>;
    is_invisible(char) -> bool;
    read_file(&Path, u64) -> io::Result<Decoded<'static>>;
    read_limited(io::Empty, u64) -> io::Result<Vec<u8>>;
    repaired_pem(&[u8]) -> Option<Zeroizing<Vec<u8>>>;
    visible(&str) -> Cow<'_, str>;
    zone_line(&str, &str) -> String;
}

methods! {
    Decoded<'static> { certain(Self) -> io::Result<String>; }
}

implementations! {
    [Copy, Eq, std::error::Error] for DecodeError;
}
