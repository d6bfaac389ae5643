//! Indexes of the virtual MTAs, so that no message or connection has to search all of them.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

/// Each list of names is sorted.
#[derive(Clone, Debug, Default)]
pub(crate) struct VmtaIndex {
    /// The names of the virtual MTAs and of the pools, by their lower-case forms.
    pub(crate) spellings: HashMap<String, Vec<String>>,
    /// By source address, and by the local addresses from which a proxy is reached.
    pub(crate) by_address: HashMap<IpAddr, Vec<String>>,
    /// The EHLO names, in lower case.
    pub(crate) host_names: HashSet<String>,
    /// By the cold virtual MTA to which they divert mail.
    pub(crate) by_cold: HashMap<String, Vec<String>>,
    /// Those whose own or whose pool's sections decide whether mail may move to a rollup.
    pub(crate) with_own_routes: HashSet<String>,
}
