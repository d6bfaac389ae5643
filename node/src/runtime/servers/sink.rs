//! Lifecycle of the SMTP sink (`dummy-smtp-port`), which is started and stopped to match the
//! configuration.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_config::settings::DummySmtp;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_ingress::Ingress;
use convoy_ingress::sink::{SinkOptions, SinkRejections, SmtpSink};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use crate::runtime::config::sink_file::{DIRECTIVE, read};

/// Binds the port if the sink is configured. Must be called before mail is sent, or a queue that
/// routes to the sink would fail to connect and wait for a retry.
pub(crate) fn bind(config: &Config) -> Option<io::Result<TcpListener>> {
    config.server.dummy_smtp.as_ref().map(|settings| SmtpSink::bind(settings.address))
}

/// Starts the sink if it is configured, and a task that applies configuration changes until it is
/// aborted. Returns the listening address and the task. Must be called within the multi-thread
/// runtime.
///
/// A sink that cannot start does not hold up mail: the failure is logged, and the next reload tries
/// again.
pub(crate) fn start(
    config: Arc<ArcSwap<Config>>,
    mut reloads: watch::Receiver<ActiveConfigVersion>,
    ingress: Arc<Ingress>,
    arbiters: Vec<ArbiterHandle>,
    bound: Option<io::Result<TcpListener>>,
) -> (Option<SocketAddr>, JoinHandle<()>) {
    let wanted = sink_options(&config.load()).zip(bound);
    let mut open = wanted.and_then(|(now, bound)| listen(&ingress, &arbiters, now, bound));
    let address = open.as_ref().map(SmtpSink::address);
    let reload_task = tokio::spawn(async move {
        while reloads.changed().await.is_ok() {
            let config = config.load_full();
            // This reads a file, so it may block.
            let read = tokio::task::spawn_blocking(move || sink_options(&config)).await;
            let wanted = read.unwrap_or_default();
            open = match (open.take(), wanted) {
                (Some(open), Some((address, options))) if open.address() == address => {
                    open.behave(options);
                    Some(open)
                }
                (old, wanted) => {
                    if let Some(old) = old {
                        info!("the dummy smtp service no longer listens on {}", old.address());
                        old.close().await;
                    }
                    wanted.and_then(|now| {
                        let bound = SmtpSink::bind(now.0);
                        listen(&ingress, &arbiters, now, bound)
                    })
                }
            };
        }
    });
    (address, reload_task)
}

fn listen(
    ingress: &Ingress,
    arbiters: &[ArbiterHandle],
    (address, options): (SocketAddr, SinkOptions),
    bound: io::Result<TcpListener>,
) -> Option<SmtpSink> {
    let start = |socket| SmtpSink::start(socket, options, arbiters.to_vec(), ingress.counters());
    match bound.and_then(start) {
        Ok(sink) => {
            warn!("the dummy smtp service listens on {address} and discards all mail");
            Some(sink)
        }
        Err(failed) => {
            error!("the dummy smtp service cannot listen on {address}: {failed}");
            None
        }
    }
}

/// The sink's address and options, if it is configured.
fn sink_options(config: &Config) -> Option<(SocketAddr, SinkOptions)> {
    let settings = config.server.dummy_smtp.clone()?;
    let rejections = rejection_replies(&settings);
    Some((settings.address, SinkOptions::new(config, settings, rejections)))
}

fn rejection_replies(settings: &DummySmtp) -> SinkRejections {
    let Some(path) = settings.replies_file.as_deref().filter(|_| settings.refused_percent > 0)
    else {
        return SinkRejections::default();
    };
    let file = path.display();
    let (rejections, invalid) = match read(path) {
        Ok(text) => SinkRejections::read(&text),
        Err(failed) => {
            error!("{DIRECTIVE} {file}: {failed}; using the default replies instead");
            return SinkRejections::default();
        }
    };
    if invalid > 0 {
        warn!("{DIRECTIVE} {file}: {invalid} lines are not valid rejection replies");
    }
    if rejections.is_empty() { SinkRejections::default() } else { rejections }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::config::sink_file::check;

    #[test]
    fn a_missing_reply_file_is_a_configuration_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("refused");
        let found = |port: &str| {
            let text = format!("{port}\n{DIRECTIVE} {}\n", path.display());
            check(&Config::from_text(&text).unwrap()).map(|found| found.to_string())
        };
        let on = "dummy-smtp-port 2525";
        let error = found(on).expect("an error");
        let begins = format!("config:2:22: error: {}: No such file", path.display());
        assert!(error.starts_with(&begins), "{error}");
        assert_eq!(found("dummy-smtp-port 0"), None, "the file is not read while the sink is off");
        std::fs::write(&path, "random_bounce:550 5.1.1 gone\n").unwrap();
        assert_eq!(found(on), None);
    }
}
