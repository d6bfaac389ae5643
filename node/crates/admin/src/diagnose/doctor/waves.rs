//! Checks that waves of refusals can be recognised and held. Performs no I/O.

use convoy_config::Config;
use convoy_config::settings::Privacy;
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;

pub(super) fn judge(config: &Config) -> Option<DoctorFinding> {
    config.refusal_waves()?;
    let fix = match config.history.as_ref().map(|history| &history.privacy) {
        None => "set `history yes`",
        Some(Some(Privacy::Redacted(_))) => "use a hash instead of `redact` in `privacy-policy`",
        Some(None | Some(Privacy::SipHash(_) | Privacy::HmacSha256(_))) => return None,
    };
    let detail =
        "earlier deliveries cannot be looked up, so a partial outage of a receiver is not held";
    Some(Check::Waves.warning(detail, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_to_holding_waves_is_named() {
        let on = Config::from_text("").unwrap();
        let (mut without_history, mut redacted) = (on.clone(), on.clone());
        without_history.history = None;
        redacted.history.as_mut().unwrap().privacy = Some(Privacy::Redacted("x".into()));
        assert!(judge(&on).is_none());
        for (config, fix) in [(without_history, "set `history yes`"), (redacted, "use a hash")] {
            let found = judge(&config).unwrap();
            assert!(found.check == "waves" && found.fix.starts_with(fix), "{found:?}");
        }
    }
}
