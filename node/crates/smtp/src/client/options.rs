//! SMTP client options: the protocol-related settings from a queue's configuration.

use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_config::settings::Credentials;

use super::failure::Phase;

/// Timeouts from RFC 5321 4.5.3.2, for phases that no directive configures.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const DATA_COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The QUIT timeout is short, because nothing is lost if the reply does not arrive.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The options of one client session.
#[derive(Clone, Debug)]
pub struct SmtpClientOptions {
    /// The host name to send in EHLO.
    pub helo: String,
    /// The credentials for AUTH.
    pub credentials: Option<Credentials>,
    /// Allow PLAIN and LOGIN without TLS.
    pub login_in_clear: bool,
    /// Do not declare `BODY=8BITMIME` for 8-bit messages.
    pub ignore_eight_bit: bool,
    /// Do not use BDAT.
    pub ignore_chunking: bool,
    /// Send one command at a time, even if the server supports pipelining.
    pub ignore_pipelining: bool,
    /// Do not pass on DSN parameters.
    pub ignore_dsn: bool,
    /// Timeout for the greeting.
    pub greeting_timeout: Duration,
    /// Timeout for sending one slice of the message.
    pub send_timeout: Duration,
    /// Timeout for the reply to the end of the message.
    pub end_timeout: Duration,
    /// Timeout for the remaining lines of a multi-line reply, counted from its first line.
    pub rest_timeout: Duration,
    /// If the server is behind a Cisco PIX firewall, send the end-of-data marker in a separate
    /// packet.
    pub spares_pix: bool,
    /// Record the SMTP transcript for [`super::Client::take_line`].
    pub keeps_dialogue: bool,
    /// Record replies for [`super::Client::take_reply`].
    pub keeps_replies: bool,
}

impl SmtpClientOptions {
    /// Builds the options from a queue's settings.
    #[must_use]
    pub fn of(settings: &DomainSettings, helo: String) -> Self {
        Self {
            helo,
            credentials: settings.auth.clone(),
            login_in_clear: settings.use_unencrypted_plain_auth,
            ignore_eight_bit: settings.ignore_8bitmime,
            ignore_chunking: settings.ignore_chunking,
            ignore_pipelining: settings.ignore_pipelining,
            ignore_dsn: settings.ignore_dsn,
            greeting_timeout: settings.smtp_greeting_timeout,
            send_timeout: settings.data_send_timeout,
            end_timeout: settings.smtp_data_termination_timeout,
            rest_timeout: settings.smtp_multiple_line_response_timeout,
            spares_pix: settings.pix_bug_workaround,
            keeps_dialogue: settings.log_commands,
            keeps_replies: false,
        }
    }

    /// How long a phase may last without progress.
    pub(super) const fn timeout(&self, phase: Phase) -> Duration {
        match phase {
            Phase::Greeting => self.greeting_timeout,
            Phase::Body => self.send_timeout,
            Phase::End => self.end_timeout,
            Phase::Data | Phase::StartTls => DATA_COMMAND_TIMEOUT,
            Phase::Quit => QUIT_TIMEOUT,
            Phase::Hello
            | Phase::Login
            | Phase::Idle
            | Phase::Reset
            | Phase::Mail
            | Phase::Rcpt => COMMAND_TIMEOUT,
        }
    }
}
