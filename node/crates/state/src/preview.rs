//! The forms that a message takes in a preflight check, in which it is neither stored nor sent.

use std::net::IpAddr;

use bytes::Bytes;
use convoy_message::address::ReversePath;

/// A message as delivery would send it. Its signatures are valid, so it must not leave the node.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The envelope sender.
    pub sender: ReversePath,
    /// The source addresses with their EHLO names. Empty if the system chooses the address.
    pub sources: Vec<(IpAddr, String)>,
    /// The EHLO name for any other address.
    pub helo: String,
    /// The whole message.
    pub message: Bytes,
    /// The number of `DKIM-Signature` fields that delivery has put at the top of the message.
    pub signatures: usize,
    /// Why requested signatures were not made.
    pub unsigned: Vec<String>,
    /// Why the message would be deferred instead of sent.
    pub held: Option<String>,
}
