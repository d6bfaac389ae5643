//! Checks that waves of refusals can be recognised and held. Performs no I/O.

use convoy_config::Config;
use convoy_config::settings::Privacy;
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;

pub(super) fn judge(config: &Config) -> Vec<DoctorFinding> {
    if !config.holds_failing_mail() {
        let detail = match config.refusal_waves() {
            Some(_) => "a fault of one node, a shared server or a sender's DNS bounces good mail",
            None => "if a provider refuses valid addresses by mistake, all their mail bounces",
        };
        return vec![Check::Waves.warning(detail, "add `hold-failing-mail yes`")];
    }
    history(config).into_iter().collect()
}

fn history(config: &Config) -> Option<DoctorFinding> {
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
        let on = Config::from_text("hold-failing-mail yes\n").unwrap();
        let (mut without_history, mut redacted) = (on.clone(), on.clone());
        without_history.history = None;
        redacted.history.as_mut().unwrap().privacy = Some(Privacy::Redacted("x".into()));
        assert!(judge(&on).is_empty());
        for (config, fix) in [
            (Config::from_text("").unwrap(), "add `hold-failing-mail yes`"),
            (Config::from_text("hold-refusal-waves yes\n").unwrap(), "add `hold-failing-mail"),
            (without_history, "set `history yes`"),
            (redacted, "use a hash"),
        ] {
            let found = judge(&config);
            assert!(found.len() == 1 && found[0].fix.starts_with(fix), "{found:?}");
            assert_eq!(found[0].check, "waves");
        }
    }
}
