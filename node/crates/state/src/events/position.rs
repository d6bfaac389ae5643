//! Positions in the event stream, and their text form.

use std::fmt;
use std::str::FromStr;

/// The place of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The id of the accounting log, which tells the streams of different clusters apart.
    pub log_id: u64,
    /// The number of the event; 0 is the place before the first one.
    pub number: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.log_id, self.number)
    }
}

/// Where a reader begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the oldest stored event.
    Oldest,
    /// After the newest event.
    End,
    /// After this event.
    After(Position),
}

/// The text is not a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a position is `end`, or is taken from an event, such as 5f0c1a9e33b2d874-1042")]
pub struct InvalidPosition;

impl FromStr for Start {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let position = |(log_id, number): (&str, &str)| {
            let log_id = u64::from_str_radix(log_id, 16).ok()?;
            Some(Self::After(Position { log_id, number: number.parse().ok()? }))
        };
        match text.trim() {
            "" => Ok(Self::Oldest),
            "end" => Ok(Self::End),
            text => text.split_once('-').and_then(position).ok_or(InvalidPosition),
        }
    }
}
