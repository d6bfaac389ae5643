//! Generates `docs/reference/accounting-fields.md`.

use std::fs;

use convoy_base::testing::reference::{Page, check, code, codes};
use convoy_message::RecordType;

use super::{FIELDS, FieldName, find};

/// The meaning of each field in [`FIELDS`], in Markdown.
#[rustfmt::skip]
const MEANINGS: &[(&str, &str)] = &[
    ("type", "The short name of the record type. It is always the first column."),
    ("timeLogged", "The time of the delivery, bounce or whatever else the record describes."),
    ("timeQueued", "When the message was received."),
    ("timeFirstAttempt", "When delivery to the recipient was first attempted. Requires \
        `track-time-first-attempt`."),
    ("timeImprinted", "Always empty."),
    ("totalSecondsQueued", "Seconds from `timeQueued` to `timeLogged`."),
    ("orig", "The envelope sender. In `rb`, `rs` and `f` records, the sender of the reported \
        message, or else the address that the report was sent to."),
    ("rcpt", "The recipient. If a report names none, it is decoded from a VERP address in `orig`."),
    ("orcpt", "The original recipient, from the `ORCPT` parameter or from the report."),
    ("dsnAction", "`relayed`, `delivered` (final delivery), `failed` or `delayed`. In `rs` \
        records, the action in the report, which can also be `expanded`."),
    ("dsnStatus", "The enhanced status code, followed by its meaning in parentheses."),
    ("dsnDiag", "The diagnostic: the server's reply, a local reason, or the text in the report."),
    ("dsnMta", "The remote server that gave the status."),
    ("dsnReportingMta", "The server that wrote the report."),
    ("bounceCat", "The bounce category, as chosen by the bounce category patterns."),
    ("srcType", "`smtp` for mail received by SMTP, and `api` for all other mail."),
    ("srcMta", "The client that submitted the message or report, as `NAME (ADDRESS)`. The name is \
        the one from `EHLO`, or `http` for the submission API."),
    ("dlvType", "The delivery method: `smtp`, `discard`, `file`, `pipe` or `http-delivery`."),
    ("dlvSourceIp", "The source address of the connection. Without a connection, the intended \
        address, or `0.0.0.0` if the system would choose it. In `f` records, the source address \
        that the complaint names."),
    ("dlvDestinationIp", "The address of the remote server."),
    ("dlvEsmtpAvailable", "The ESMTP extensions that the server offered, separated by commas."),
    ("dlvSize", "The size of the message in bytes. It has a value only in `d` records."),
    ("vmta", "The virtual MTA."),
    ("jobId", "The job that the message belongs to."),
    ("envId", "The envelope id of the message."),
    ("queue", "The queue, as `DOMAIN/VMTA`."),
    ("vmtaPool", "The pool from which the virtual MTA was chosen, if any."),
    ("rcvSourceIp", "The address of the client that submitted the message."),
    ("rcvDestinationIp", "The local address at which the message was received."),
    ("rcvSmtpUser", "The user who authenticated to submit the message."),
    ("rcvTlsProtocol", "The TLS version of the inbound connection; empty for plaintext."),
    ("rcvTlsCipher", "The TLS cipher of the inbound connection; empty for plaintext."),
    ("dlvTlsProtocol", "The TLS version of the outbound connection; empty for plaintext."),
    ("dlvTlsCipher", "The TLS cipher of the outbound connection; empty for plaintext."),
    ("dlvTlsVerdict", "The result of verifying the server: `Verified`, `Trusted`, `Untrusted` or \
        `Anonymous`. For plaintext, `Clear` with the reason in parentheses."),
    ("dlvTlsPolicy", "The [TLS policy](tls-decisions.md) that applied, such as `may` or `dane`."),
    ("dlvTlsGroup", "The key exchange group of the outbound connection, such as `X25519`."),
    ("dmarcAlignment", "Which domains of the message that was sent are \
        [aligned](../reference/checks.md#dmarc-alignment) with its `From` domain: \
        `dkim`, `spf`, \
        `both`, `none` or `unknown`. Empty if there was no SMTP transaction."),
    ("messageId", "Convoy's id of the message, not its `Message-ID` header. `mtactl show message` \
        needs this column to find the records of a message that has left the queue."),
    ("possibleDuplicate", "`yes` if an earlier attempt for the recipient had an unknown result, \
        otherwise empty."),
    ("tenant", "The tenant that submitted the message; empty if there is none."),
    ("repSourceIp", "The local address at which the complaint was received."),
    ("feedbackType", "The kind of complaint, such as `abuse`."),
    ("format", "The format of the report: `dsn`, `qmail`, `exim`, `sendmail`, `text`, `arf`, \
        `jmrp`, or the name of a file with a custom pattern."),
    ("userAgent", "The program that wrote the complaint."),
    ("reportingMta", "The server that wrote the complaint."),
    ("reportedDomain", "The domain that the complaint is about."),
    ("userString", "The value of the accounting file's `user-string` directive."),
];

/// The source file that defines the default columns. It is read as text because its crate depends
/// on this crate and therefore cannot be imported here.
const DEFAULTS_SOURCE: &str = "node/crates/accounting/src/format/fields.rs";

const fn event(kind: RecordType) -> &'static str {
    match kind {
        RecordType::Delivery => "A recipient was delivered or discarded.",
        RecordType::Bounce => "A recipient bounced, expired or was deleted.",
        RecordType::Transient => "An attempt for one recipient failed temporarily.",
        RecordType::TransientQueue => {
            "An attempt for a whole queue failed temporarily: in DNS, connecting or the greeting."
        }
        RecordType::Receipt => "A recipient was received.",
        RecordType::RemoteBounce => "A bounce came back by mail.",
        RecordType::RemoteStatus => "Another delivery status notification came back by mail.",
        RecordType::FeedbackLoop => "A feedback loop (FBL) complaint was received.",
    }
}

#[test]
fn accounting_fields_reference_is_current() {
    let mut page = Page::new(
        "Accounting fields",
        "This page lists the record types and fields that an accounting file can hold.",
        "`node/crates/config/src/schema/record_fields`",
    );
    let defaults = RecordType::ALL.map(|kind| (kind, default_columns(kind)));
    record_types(&mut page);
    fields(&mut page, &defaults);
    prefixed_fields(&mut page);
    page.heading(2, "Default columns");
    page.paragraph("These are the columns that `*` stands for, in their order.");
    let row = |(kind, columns): (RecordType, Vec<String>)| [code(kind.short()), codes(columns)];
    page.table(["Type", "Columns"], defaults.map(row));
    page.heading(2, "Fields that are always empty");
    page.paragraph(
        "`timeImprinted` was PowerMTA's Goodmail imprint time. It is accepted because old \
         configurations still name it. A field that belongs only to other record types is accepted \
         with a warning, and its column is empty. Any other name is an error.",
    );
    check("accounting-fields.md", page.markdown());
}

fn record_types(page: &mut Page) {
    page.heading(2, "Record types");
    page.paragraph("The directive `records` selects the types of a file, by short or long name.");
    let row = |kind: RecordType| [code(kind.short()), code(kind.long()), event(kind).to_owned()];
    page.table(["Type", "Long name", "Meaning"], RecordType::ALL.map(row));
}

fn fields(page: &mut Page, defaults: &[(RecordType, Vec<String>)]) {
    page.heading(2, "Fields");
    page.paragraph(
        "The directive `record-fields` selects the columns of a record type; names are \
         case-insensitive. Without it, a record has its default columns. Times are written as \
         `2024-05-31 14:02:11+0200`, or as seconds since 1970 with `iso-times no`.",
    );
    let rows = FIELDS.iter().map(|(name, kinds)| {
        let by_default = defaults.iter().filter(|(_, columns)| columns.iter().any(|c| c == name));
        let by_default: Vec<_> = by_default.map(|(kind, _)| kind.short()).collect();
        let by_default = match by_default.len() {
            0 => "no".to_owned(),
            n if n == kinds.len() => "yes".to_owned(),
            _ => format!("in {}", codes(by_default)),
        };
        let (_, meaning) = MEANINGS.iter().find(|(field, _)| field == name).expect(name);
        let kinds = codes(kinds.iter().map(|kind| kind.short()));
        [code(name), kinds, by_default, (*meaning).to_owned()]
    });
    page.table(["Field", "Record types", "Default", "Meaning"], rows);
}

fn prefixed_fields(page: &mut Page) {
    page.heading(2, "Headers and complaint fields");
    let row = |(name, meaning): (&str, &str)| {
        let kinds = RecordType::ALL.into_iter().filter(|kind| has_field(*kind, name));
        [code(name), codes(kinds.map(RecordType::short)), meaning.to_owned()]
    };
    let header = "The header `NAME` of the message, as in `header_Message-ID`. In `rb`, `rs` and \
                  `f` records, the header of the reported message, if the report includes it.";
    let arf = "The field `NAME` of an ARF complaint, as in `arf_Source-IP`.";
    let rows = [("header_NAME", header), ("arf_NAME", arf)].map(row);
    page.table(["Field", "Record types", "Meaning"], rows);
    page.paragraph("`NAME` is case-insensitive. The column is empty if there is no such header.");
}

fn has_field(kind: RecordType, name: &str) -> bool {
    matches!(find(kind, name), FieldName::Known(_))
}

/// Reads the columns of a record type from the `match` in accounting's `default_columns`.
fn default_columns(kind: RecordType) -> Vec<String> {
    let path = convoy_base::testing::repository_path(DEFAULTS_SOURCE);
    let source = fs::read_to_string(path).expect("DEFAULTS_SOURCE names an existing file");
    let (_, function) = source.split_once("fn default_columns(").expect("the function is there");
    let (_, arms) = function.split_once("match kind {").expect("it is a match on the type");
    let variant = format!("{kind:?}");
    let (_, list) = arms
        .split("],")
        .filter_map(|arm| arm.split_once("=>"))
        .find(|(pattern, _)| pattern.split('|').any(|name| name.trim() == variant))
        .unwrap_or_else(|| panic!("no default columns for {variant} in {DEFAULTS_SOURCE}"));
    let columns: Vec<_> = list.split('"').skip(1).step_by(2).collect();
    let are_fields = !columns.is_empty() && columns.iter().all(|name| has_field(kind, name));
    assert!(are_fields, "{variant}: {columns:?}");
    ["type"].into_iter().chain(columns).map(str::to_owned).collect()
}

#[test]
fn every_field_has_exactly_one_meaning() {
    let described: Vec<_> = MEANINGS.iter().map(|(name, _)| name).collect();
    let defined: Vec<_> = FIELDS.iter().map(|(name, _)| name).collect();
    assert_eq!(described, defined);
}
