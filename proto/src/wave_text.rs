//! Presents a wave of refusals, in the same words for `mtactl` and the console.

use serde_json::{Value, json};

use crate::format::{plain, time, time_zoned};
use crate::waves::{EndCause, Wave, WaveState};

impl Wave {
    /// Names the wave, its scope, its state and its evidence.
    #[must_use]
    pub fn headline(&self) -> String {
        let (scope, ended) = (self.scope.clone().unwrap_or_default(), time(self.ended_at));
        let why = match self.end_cause() {
            EndCause::Unspecified | EndCause::Accepted => "",
            EndCause::NoMail => " (no mail is left)",
            EndCause::FailedElsewhere => " (the mail fails elsewhere too)",
            EndCause::Configuration => " (the configuration has changed)",
            EndCause::Released => " (an operator has released it)",
            EndCause::Outage => " (the node has found an outage of its own)",
        };
        let state = match self.state() {
            WaveState::Active if self.is_trial => {
                format!("on trial since {}", time(self.started_at))
            }
            _ if self.is_trial => {
                format!("not confirmed by its trial, which ended at {ended}{why}")
            }
            WaveState::Active => format!("active since {}", time(self.started_at)),
            WaveState::Recovered => format!("recovered at {ended}{why}"),
            WaveState::Confirmed => format!("confirmed at {ended}"),
            WaveState::Expired => format!("expired at {ended}"),
        };
        plain(&format!("Refusal wave {} ({scope}), {state}: {}", self.id, self.evidence))
    }

    /// The reply and, while the wave is active, what happens next and the commands that end it.
    #[must_use]
    pub fn details(&self) -> Vec<String> {
        let label = match self.reply.starts_with(['4', '5']) {
            _ if self.is_manual() => "replies that contain",
            true => "reply",
            false => "error",
        };
        let mut lines = vec![format!("{label}: {}", plain(&self.reply))];
        if self.state() == WaveState::Active {
            lines.push(self.outlook());
            let is_address = self.origin().is_some_and(|it| it.node == 0);
            let pool =
                "after a block, it changes the member of its pool only with route-around-blocks";
            lines.extend(is_address.then(|| pool.to_owned()));
            lines.push(format!("after the repair: mtactl wave release {}", self.id));
            let confirm = format!("only if the refusals are real: mtactl wave confirm {}", self.id);
            lines.extend(self.origin().is_none().then_some(confirm));
        }
        let withdrawn = self.withdrawn.filter(|count| *count > 0);
        lines.extend(withdrawn.map(|count| format!("{count} suppression(s) withdrawn")));
        lines
    }

    /// The headline, with the details indented below it.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let details = self.details().into_iter().map(|line| format!("    {line}"));
        std::iter::once(self.headline()).chain(details).collect()
    }

    fn outlook(&self) -> String {
        if self.origin().is_some() {
            let rest = if self.is_trial { "" } else { ", and waits if it is refused again" };
            return format!(
                "until {}, mail leaves elsewhere if its configuration allows that; other mail is \
                 still tried here{rest}",
                time(self.ends_at)
            );
        }
        let who = match self.refuses_all {
            true => "refused mail and first attempts wait",
            false => "refused mail waits",
        };
        let retry = match self.next_retry_ms() {
            0 => "no retry is scheduled".to_owned(),
            at => format!("next retry of one recipient at {}", time(at)),
        };
        format!(
            "{who}; {retry}; ends by {}, and mail still refused then bounces",
            time(self.ends_at)
        )
    }

    /// 0 if there is none before the wave's end.
    fn next_retry_ms(&self) -> u64 {
        let is_planned = self.state() == WaveState::Active && self.next_retry_at < self.ends_at;
        if is_planned { self.next_retry_at } else { 0 }
    }

    /// The wave in the JSON output of `mtactl`.
    #[must_use]
    pub fn data(&self) -> Value {
        let scope = self.scope.clone().unwrap_or_default();
        let state = self.state().as_str_name().trim_start_matches("WAVE_STATE_");
        let end_cause = self.end_cause().as_str_name().trim_start_matches("END_CAUSE_");
        json!({
            "id": self.id,
            "state": state.to_ascii_lowercase(),
            "provider": scope.provider,
            "domain": scope.domain,
            "zone": scope.zone,
            "tenant": scope.tenant,
            "server": if scope.server.is_empty() { scope.host } else { scope.server },
            "route": scope.route,
            "sender": scope.sender,
            "job": scope.job,
            "node": (scope.node != 0).then(|| format!("n{}", scope.node)),
            "source": scope.source,
            "isTrial": self.is_trial,
            "isHold": self.is_manual(),
            "reply": self.reply,
            "evidence": self.evidence,
            "refusesAll": self.refuses_all,
            "started": time_zoned(self.started_at),
            "nextRetry": time_zoned(self.next_retry_ms()),
            "ends": time_zoned(self.ends_at),
            "ended": time_zoned(self.ended_at),
            "endCause": (self.end_cause != 0).then(|| end_cause.to_ascii_lowercase()),
            "retries": self.retries,
            "withdrawn": self.withdrawn,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_wave_has_a_retry_an_end_and_a_command() {
        for state in 0..4 {
            let (reply, evidence) = ("550 \u{1b}no".to_owned(), "16 in a row".to_owned());
            let (next_retry_at, ends_at) = (60_000, 120_000);
            let wave =
                Wave { id: 7, state, reply, evidence, next_retry_at, ends_at, ..Wave::default() };
            let text = wave.lines().join("\n");
            assert!(text.contains("16 in a row\n    reply: 550 ?no"), "{text}");
            for part in [time(next_retry_at), time(ends_at), "mtactl wave confirm 7".to_owned()] {
                assert_eq!(text.contains(&part), wave.state() == WaveState::Active, "{text}");
            }
        }
    }
}
