//! The `show settings` and `show vmta-settings` commands.

use convoy_proto::admin::{Setting, SettingsReply, SettingsRequest};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::{CommandStatus, split_queue};
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(crate) async fn settings(mut client: Client, output: &Output, queue: &str) -> CommandStatus {
    let (domain, vmta) = split_queue(queue);
    let request = SettingsRequest { domain: domain.clone(), vmta };
    let reply = client.settings(request).await?.into_inner();
    Ok(output.answer(&render(&domain, &reply))?)
}

/// Shows the settings of a virtual MTA. They are the same for every domain, so the request uses
/// `*`.
pub(crate) async fn of_vmta(mut client: Client, output: &Output, vmta: String) -> CommandStatus {
    let request = SettingsRequest { domain: "*".to_owned(), vmta };
    let reply = client.settings(request).await?.into_inner();
    let mut text = String::new();
    section(&mut text, "Virtual MTA Settings", &reply.vmta);
    Ok(output.answer(&CommandOutput::data(text, json!({"vmta": data(&reply.vmta)})))?)
}

/// Renders one `name value` line per setting in configuration syntax, with its origin as a comment.
fn render(domain: &str, reply: &SettingsReply) -> CommandOutput {
    let mut text = String::new();
    let (of, _) = split_queue(&reply.name);
    // An older node does not send the queue's name.
    if !of.is_empty() && !of.eq_ignore_ascii_case(&convoy_proto::idn::to_ascii(domain)) {
        text = format!(
            "# Mail for {domain} is in the queue {}, whose settings apply.\n\n",
            reply.name
        );
    }
    section(&mut text, "Virtual MTA Settings", &reply.vmta);
    text.push('\n');
    section(&mut text, "Queue Settings", &reply.queue);
    let (vmta, queue) = (data(&reply.vmta), data(&reply.queue));
    CommandOutput::data(text, json!({"name": reply.name, "vmta": vmta, "queue": queue}))
}

fn data(settings: &[Setting]) -> Value {
    let one = |s: &Setting| json!({"name": s.name, "value": s.value, "origin": s.origin});
    settings.iter().map(one).collect()
}

fn section(text: &mut String, heading: &str, settings: &[Setting]) {
    text.push_str(heading);
    text.push('\n');
    for setting in settings {
        let value = if setting.value.is_empty() { "\"\"" } else { &setting.value };
        let line = format!("{} {}", setting.name, plain(value));
        let origin = match setting.origin.as_str() {
            "" | "default" => String::new(),
            origin => format!("  # {}", plain(origin)),
        };
        text.push_str(&format!("  {line}{origin}\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{to_json, to_text};

    #[test]
    fn settings_are_shown_in_configuration_syntax() {
        let setting = |name: &str, value: &str, origin: &str| Setting {
            name: name.into(),
            value: value.into(),
            origin: origin.into(),
        };
        let reply = SettingsReply {
            vmta: vec![setting("host-name", "", "default")],
            queue: vec![setting("max-smtp-out", "20", "/etc/convoy/config:14")],
            name: "big.rollup/v1".into(),
        };
        let expected = "\
# Mail for a.example is in the queue big.rollup/v1, whose settings apply.

Virtual MTA Settings
  host-name \"\"

Queue Settings
  max-smtp-out 20  # /etc/convoy/config:14
";
        let answer = render("a.example", &reply);
        assert_eq!(to_text(&answer), expected);
        assert!(to_text(&render("big.rollup", &reply)).starts_with("Virtual MTA Settings"));
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["data"]["queue"][0]["value"], "20");
    }
}
