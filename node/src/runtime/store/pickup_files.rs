//! Writes exported mail as files for a pickup directory.
//!
//! The format cannot say that mail must wait or needs TLS. Such mail goes into a subdirectory,
//! which is not picked up.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::model::pseudo_queues::PseudoQueue;
use convoy_message::headers::Headers;
use convoy_message::{Envelope, RequireTls};
use convoy_proto::backup::ExportedMail;
use convoy_state::codec;

use crate::runtime::output::print_line;

const HELD: &str = "held";
/// The fields that a reader would take for a part of the envelope.
const ENVELOPE: [&str; 6] =
    ["x-sender", "x-sender-override", "x-receiver", "x-virtual-mta", "x-job", "x-envid"];
/// The most recipients that Convoy reads from one file.
const MAX_RECIPIENTS: usize = 10_000;

pub(super) struct PickupFiles {
    directory: PathBuf,
    held: u64,
}

impl PickupFiles {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(directory)?;
        Ok(Self { directory: directory.to_owned(), held: 0 })
    }

    /// Writes one file for each virtual MTA of the message's recipients.
    pub(super) fn add(&mut self, mail: &ExportedMail) -> io::Result<()> {
        let envelope = codec::read_envelope(&mail.envelope).map_err(io::Error::other)?;
        let waits = envelope.schedule.is_some() || envelope.require_tls == RequireTls::Required;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (it, is_held) in envelope.recipients.iter().zip(&mail.held) {
            let is_held = *is_held || waits || PseudoQueue::of(&it.queue.domain).is_some();
            groups.entry((is_held, &it.queue.vmta)).or_default().push(it.address.to_string());
        }
        let headers = Headers::parse(&mail.body);
        let (head, rest) = (headers.without(&ENVELOPE), &mail.body[headers.section().len()..]);
        let parts = groups
            .iter()
            .flat_map(|(key, all)| all.chunks(MAX_RECIPIENTS).map(move |it| (key, it)));
        for (number, ((is_held, vmta), recipients)) in parts.enumerate() {
            let directory = self.directory.join(if *is_held { HELD } else { "" });
            DirBuilder::new().recursive(true).create(&directory)?;
            let mut file = File::create(directory.join(format!("{}-{number}.eml", envelope.id)))?;
            let lines = envelope_lines(&envelope, vmta, recipients);
            [lines.as_bytes(), &head, rest].iter().try_for_each(|it| file.write_all(it))?;
            self.held += u64::from(*is_held);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> io::Result<()> {
        if self.held > 0 {
            print_line(format_args!(
                "mtad: the subdirectory {HELD} has {} file(s) of mail that is on hold, scheduled, \
                 suppressed or needs REQUIRETLS. In a pickup directory, it would leave at once",
                self.held
            ));
        }
        Ok(rustix::fs::syncfs(File::open(&self.directory)?)?)
    }
}

fn envelope_lines(envelope: &Envelope, vmta: &str, recipients: &[String]) -> String {
    let sender = envelope.sender.to_string();
    let vmta = envelope.vmta_pool.as_deref().or(Some(vmta)).filter(|it| *it != DEFAULT_VMTA);
    let receivers = recipients.iter().map(|it| ("x-receiver", Some(&**it)));
    let fields = [("x-sender", Some(&*sender))].into_iter().chain(receivers).chain([
        ("x-virtual-mta", vmta),
        ("x-job", envelope.job.as_deref()),
        ("x-envid", envelope.envid.as_deref()),
    ]);
    let line = |(name, value): (&str, Option<&str>)| {
        Some(format!("{name}: {}\r\n", value?.replace(char::is_control, " ")))
    };
    fields.filter_map(line).collect()
}
