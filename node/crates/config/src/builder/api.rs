//! Builds the settings of `<transmissions-api>` and its listeners.

use super::listener::{certificate, groups, http_proxy, suites};
use super::{Checked, Diagnostic, Diagnostics, Scope, Settings, View, sections, view};
use crate::model::api::{Api, ApiListener};
use crate::settings::{CertificateFile, ServerTls, TlsVersions};
use crate::syntax::network::parse_listen;

/// Collects all settings of the submission API. A listener may be nested in `<transmissions-api>`
/// or appear at the top level.
pub(super) fn api(root: &Checked, global: &Settings, diagnostics: &mut Diagnostics) -> Api {
    let all = || sections(root, Scope::TransmissionsApi);
    let settings = Settings::new(all().flat_map(|section| section.settings.iter().cloned()));
    let own = view(Scope::TransmissionsApi, &settings);
    let nested = all().flat_map(|section| sections(section, Scope::TransmissionsApiListener));
    let top_level = sections(root, Scope::TransmissionsApiListener);
    let mut listeners: Vec<ApiListener> = Vec::new();
    let mut proxies = Vec::new();
    for section in nested.chain(top_level) {
        let Some(listener) = diagnostics.keep(listener(section, global)) else { continue };
        let taken = |known: &ApiListener| known.address == listener.address;
        if listener.address.port() != 0 && listeners.iter().any(taken) {
            let message = format!("{} is given twice", listener.address);
            diagnostics.error(&section.argument, message);
        } else {
            listeners.push(listener);
            let settings = Settings::new(section.settings.iter().cloned());
            let layers = View::new(Scope::TransmissionsApiListener, vec![&settings, global]);
            proxies.push(http_proxy(&layers, ["proxy-protocol", "proxy-header"], diagnostics));
        }
    }
    Api {
        keys: own.texts("api-key"),
        listeners,
        proxies,
        log_requests: own.flag("log-requests"),
        log_data: own.flag("log-data"),
        log_tls: own.flag("log-tls"),
    }
}

fn listener(section: &Checked, global: &Settings) -> Result<ApiListener, Diagnostic> {
    let address = parse_listen(section.name.as_str())
        .map_err(|message| Diagnostic::error(&section.argument, message))?;
    let settings = Settings::new(section.settings.iter().cloned());
    let own = view(Scope::TransmissionsApiListener, &settings);
    let Some(tls) = tls(&own, global) else {
        let message = "this listener is not opened: it requires TLS but has no certificate";
        let warning = Diagnostic::warning(&section.argument, message);
        return Err(warning.with_help("add tls-certificate FILE"));
    };
    if !tls.versions.v1_2 && !tls.versions.v1_3 {
        let message = "no TLS version is enabled: TLS 1.2 and TLS 1.3 are both turned off";
        return Err(Diagnostic::error(&section.argument, message));
    }
    Ok(ApiListener { address, tls })
}

/// The listener's TLS settings. Key exchange groups come from `smtp-server-tls-groups`, everything
/// else from the listener's section.
fn tls(own: &View<'_>, global: &Settings) -> Option<ServerTls> {
    let acme_names = super::acme::names(global);
    let file = own.last("tls-certificate").and_then(certificate);
    Some(ServerTls {
        certificate: file.or_else(|| (!acme_names.is_empty()).then(CertificateFile::default))?,
        acme_names,
        further_certificates: Vec::new(),
        key_files: Vec::new(),
        ca_file: own.path("tls-ca-file"),
        crl_file: None,
        require_client_certificate: false,
        versions: TlsVersions {
            v1_2: own.flag("tls-allow-tlsv1.2"),
            v1_3: own.flag("tls-allow-tlsv1.3"),
        },
        ciphers: own.text("tls-ciphers").unwrap_or_default(),
        ciphersuites: suites(own, "tls-tlsv1.3-ciphersuites"),
        groups: groups(&view(Scope::Global, global), "smtp-server-tls-groups"),
    })
}
