//! Gives a retained `X-Job` field the job's prefix. A complaint returns only the header, so its
//! accounting record would otherwise name another job than the delivery does.

use convoy_config::settings::SourceSettings;
use convoy_message::headers::Headers;

/// The field that replaces the message's `X-Job` fields, if they must be replaced.
pub(super) fn replacement(
    settings: &SourceSettings,
    headers: &Headers<'_>,
    job: Option<&str>,
) -> Option<String> {
    let job = job.filter(|_| settings.jobid_prefix.is_some() && settings.process_x_job)?;
    let is_retained = settings.retain_x_job
        && !settings.remove_headers.iter().any(|name| name.eq_ignore_ascii_case("x-job"));
    let old = headers.get("x-job").filter(|_| is_retained)?;
    let covers_it = |signature: String| signature.to_ascii_lowercase().contains("x-job");
    // A header that was ASCII must stay so, or the message would need SMTPUTF8.
    let is_harmless = (job.is_ascii() || !old.is_ascii())
        && !job.contains(char::is_control)
        && !headers.all("dkim-signature").any(covers_it);
    is_harmless.then(|| format!("X-Job: {job}\r\n"))
}
