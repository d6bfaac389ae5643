//! Checks that waves of refusals can be recognised and held. Performs no I/O.

use convoy_config::Config;
use convoy_config::settings::Privacy;
use convoy_schema::admin::DoctorFinding;
use convoy_state::format::Feature;

use super::findings::Check;

const FINISH_UPGRADE: &str = "upgrade all nodes, then run `mtactl cluster upgrade --finish`";

pub(super) fn judge(config: &Config, level: u32) -> Vec<DoctorFinding> {
    let has_level = Feature::RefusalWaves.is_enabled_at(level);
    if config.refusal_waves().is_none() {
        let first = if has_level { String::new() } else { format!("{FINISH_UPGRADE}, and ") };
        return vec![Check::Waves.warning(
            "if a provider refuses valid addresses by mistake, all their mail bounces",
            format!("{first}add `hold-refusal-waves yes`"),
        )];
    }
    let of_level = (!has_level).then(|| {
        let needed = Feature::RefusalWaves.level();
        let detail = format!("hold-refusal-waves has no effect below level {needed}");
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
        "earlier deliveries cannot be looked up, so only waves of unknown replies are held";
    Some(Check::Waves.warning(detail, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_to_holding_waves_is_named() {
        let on = Config::from_text("hold-refusal-waves yes\n").unwrap();
        let (mut without_history, mut redacted) = (on.clone(), on.clone());
        without_history.history = None;
        redacted.history.as_mut().unwrap().privacy = Some(Privacy::Redacted("x".into()));
        assert!(judge(&on, 5).is_empty());
        for (config, level, fix) in [
            (Config::from_text("").unwrap(), 5, "add `hold-refusal-waves yes`"),
            (on, 4, "upgrade all nodes"),
            (without_history, 5, "set `history yes`"),
            (redacted, 5, "use a hash"),
        ] {
            let found = judge(&config, level);
            assert!(found.len() == 1 && found[0].fix.starts_with(fix), "{found:?}");
            assert_eq!(found[0].check, "waves");
        }
    }
}
