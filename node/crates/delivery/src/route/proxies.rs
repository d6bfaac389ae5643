//! The table of outbound proxies that are down. `proxy_dial` keeps it up to date.

use std::collections::HashMap;

use convoy_base::serial::Mutex;
use convoy_config::settings::{ProxyRoute, ProxyServer, SourceHost};
use tokio::sync::watch;

/// Maximum number of proxies named in an error text.
const NAMED_MAX: usize = 3;

/// Tracks which proxies are down.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    /// Each proxy that is down, with the reason.
    down: Mutex<HashMap<ProxyServer, String>>,
    recoveries: watch::Sender<()>,
}

impl Proxies {
    /// The sources whose proxies are up, in order of preference: by position in `use-proxy`, and
    /// round-robin within a position.
    ///
    /// # Errors
    ///
    /// Returns the reason if no source is usable.
    pub(crate) fn usable<'a>(
        &self,
        mut sources: Vec<&'a SourceHost>,
        rotation: usize,
    ) -> Result<Vec<&'a SourceHost>, String> {
        let place = |source: &SourceHost| source.way.as_ref().map(|way| way.place);
        let down = self.down.lock();
        let mut reasons = Vec::new();
        sources.retain(|source| {
            let server = source.way.as_ref().map(|way| &way.server);
            let why = server.and_then(|server| down.get_key_value(server));
            let reason = why.map(|(server, reason)| unreachable(server, reason));
            let is_up = reason.is_none();
            reasons.extend(reason.filter(|reason| !reasons.contains(reason)));
            is_up
        });
        if sources.is_empty() {
            reasons.truncate(NAMED_MAX);
            let unfit = || "no proxy has an address of the server's family".to_owned();
            return Err(if reasons.is_empty() { unfit() } else { reasons.join("; ") });
        }
        for equals in sources.chunk_by_mut(|a, b| place(a) == place(b)) {
            equals.rotate_left(rotation % equals.len());
        }
        Ok(sources)
    }

    pub(crate) fn is_down(&self, way: &ProxyRoute) -> bool {
        self.down.lock().contains_key(&way.server)
    }

    /// Marks a proxy as down. Returns true if it was up.
    pub(super) fn mark_down(&self, server: &ProxyServer, reason: String) -> bool {
        self.down.lock().insert(server.clone(), reason).is_none()
    }

    pub(super) fn mark_up(&self, server: &ProxyServer) {
        self.down.lock().remove(server);
    }

    /// Notifies the subscribers of [`Self::recoveries`].
    pub(super) fn announce_recovery(&self) {
        self.recoveries.send_replace(());
    }

    /// A watch that changes when a proxy that was down accepts connections again.
    pub(crate) fn recoveries(&self) -> watch::Receiver<()> {
        self.recoveries.subscribe()
    }
}

pub(super) fn unreachable(server: &ProxyServer, reason: &str) -> String {
    format!("proxy {server} cannot be reached: {reason}")
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;

    use super::*;
    use crate::route::plan;

    const CONFIG: &str = "host-name mta.example\n\
        <proxy one>\n server 10.0.0.1:5000\n client 192.0.2.1 one.example\n\
        client 192.0.2.2 two.example\n client 2001:db8::1 six.example\n</proxy>\n\
        <proxy other>\n server 10.0.0.2:5000\n client 192.0.2.3 three.example\n</proxy>\n\
        <virtual-mta v>\n use-proxy one,other\n</virtual-mta>\n";

    fn usable(
        config: &Config,
        proxies: &Proxies,
        to: &str,
        rotation: usize,
    ) -> Result<String, String> {
        let sources = plan::sources(config, "v").unwrap();
        let fitting = plan::of_family(sources, to.parse().unwrap());
        let usable = proxies.usable(fitting, rotation)?;
        let names = usable.iter().map(|source| source.host_name.as_deref().unwrap());
        Ok(names.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_next_proxy_is_used_when_one_is_down_and_none_when_all_are() {
        let config = Config::from_text(CONFIG).unwrap();
        let proxies = Proxies::default();
        let four = |rotation| usable(&config, &proxies, "198.51.100.1", rotation);
        assert_eq!(four(0).unwrap(), "one.example two.example three.example");
        assert_eq!(four(1).unwrap(), "two.example one.example three.example");
        assert_eq!(usable(&config, &proxies, "2001:db8::25", 3).unwrap(), "six.example");

        let fail = |address: &str| {
            let server = ProxyServer::Address(address.parse().unwrap());
            proxies.down.lock().insert(server, "connection refused".to_owned());
        };
        fail("10.0.0.1:5000");
        assert_eq!(four(0).unwrap(), "three.example");
        let unfit = usable(&config, &proxies, "2001:db8::25", 0).unwrap_err();
        assert_eq!(unfit, "proxy 10.0.0.1:5000 cannot be reached: connection refused");
        fail("10.0.0.2:5000");
        assert_eq!(
            four(0).unwrap_err(),
            "proxy 10.0.0.1:5000 cannot be reached: connection refused; \
             proxy 10.0.0.2:5000 cannot be reached: connection refused"
        );
    }
}
