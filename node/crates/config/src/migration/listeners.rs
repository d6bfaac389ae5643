//! The listeners of one node, for another node that joins its cluster.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::entry::{self, Entry};
use crate::schema::directive::Scope;
use crate::source::Files;
use crate::syntax::network::parse_listen;

const DIRECTIVES: [&str; 4] = ["smtp-listener", "smtp-ip", "smtp-port", "proxy-trusted-source"];

/// The lines of the listeners in `path`, at the addresses that `place` returns. Their certificates
/// are left out, since they name another host.
#[must_use]
pub fn listeners(path: &Path, files: &dyn Files, place: &dyn Fn(IpAddr) -> IpAddr) -> String {
    let (mut own, _) = entry::divide(entry::read(path, files));
    own.retain(|it| DIRECTIVES.contains(&&*it.name) || it.section == Some(Scope::TransmissionsApi));
    entry::for_each(&mut own, &mut |it| {
        it.body.retain(|it| !["tls-certificate", "tls-key"].contains(&&*it.name));
    });
    own.iter_mut().for_each(|it| it.comments = Default::default());
    relocate(&mut own, place);
    entry::text(&own)
}

/// Of several listeners that come to have one address, the first stays.
pub(super) fn relocate(entries: &mut Vec<Entry>, place: &dyn Fn(IpAddr) -> IpAddr) {
    let mut taken = HashSet::new();
    entries.retain_mut(|it| {
        if it.section == Some(Scope::TransmissionsApi) {
            relocate(&mut it.body, place);
        }
        let first = it.arguments.split_whitespace().next().unwrap_or_default().to_owned();
        let is_listener =
            it.name == "smtp-listener" || it.section == Some(Scope::TransmissionsApiListener);
        let Some(old) = parse_listen(&first).ok().filter(|_| is_listener || it.name == "smtp-ip")
        else {
            return true;
        };
        let new = SocketAddr::new(place(old.ip()), old.port());
        if new != old {
            let text = if is_listener { new.to_string() } else { new.ip().to_string() };
            it.arguments = it.arguments.replacen(&first, &text, 1);
        }
        taken.insert(new)
    });
}
