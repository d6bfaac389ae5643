//! Checks that waves of refusals can be recognised and held. Performs no I/O.

use convoy_config::Config;
use convoy_config::settings::Privacy;
use convoy_schema::admin::DoctorFinding;
use convoy_state::format::Feature;

use super::findings::Check;

const FINISH_UPGRADE: &str = "upgrade all nodes, then run `mtactl cluster upgrade --finish`";

pub(super) fn judge(config: &Config, level: u32) -> Vec<DoctorFinding> {
    let has_level = Feature::Holds.is_enabled_at(level);
    if !config.holds_failing_mail() {
        let first = if has_level { String::new() } else { format!("{FINISH_UPGRADE}, and ") };
        let detail = match config.refusal_waves() {
            Some(_) => "a fault of one node, a shared server or a sender's DNS bounces good mail",
            None => "if a provider refuses valid addresses by mistake, all their mail bounces",
        };
        return vec![Check::Waves.warning(detail, format!("{first}add `hold-failing-mail yes`"))];
    }
    let of_level = (!has_level).then(|| {
        let needed = Feature::Holds.level();
        let detail =
            format!("hold-failing-mail has only a part of its effect below level {needed}");
        Check::Waves.warning(detail, FINISH_UPGRADE)
    });
    of_level.into_iter().chain(history(config)).collect()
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
        assert!(judge(&on, 6).is_empty());
        for (config, level, fix) in [
            (Config::from_text("").unwrap(), 6, "add `hold-failing-mail yes`"),
            (Config::from_text("hold-refusal-waves yes\n").unwrap(), 6, "add `hold-failing-mail"),
            (on, 5, "upgrade all nodes"),
            (without_history, 6, "set `history yes`"),
            (redacted, 6, "use a hash"),
        ] {
            let found = judge(&config, level);
            assert!(found.len() == 1 && found[0].fix.starts_with(fix), "{found:?}");
            assert_eq!(found[0].check, "waves");
        }
    }
}
