//! Symmetric signatures of the Standard Webhooks specification, version 1.0.0.

use convoy_base::clock::Timestamp;
use convoy_config::settings::WebhookSecret;
use data_encoding::{BASE64, HEXLOWER};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

/// The headers that sign an attempt made at `now`. They cover the body before any compression,
/// so that a library that takes the body as text can verify them.
pub(super) fn headers(
    key: &str,
    body: &[u8],
    secrets: &[WebhookSecret],
    now: Timestamp,
) -> [(&'static str, String); 3] {
    let (id, timestamp) = (id(key), now.as_secs().to_string());
    let signatures: Vec<_> =
        secrets.iter().map(|secret| sign(secret, &id, &timestamp, body)).collect();
    [
        ("webhook-id", id),
        ("webhook-timestamp", timestamp),
        ("webhook-signature", signatures.join(" ")),
    ]
}

/// Derives the id from the idempotency key, so that it is as stable. The key itself contains a file
/// name, and an id must not contain the full stop that delimits the signed parts.
fn id(key: &str) -> String {
    format!("msg_{}", HEXLOWER.encode(&Sha256::digest(key)[..16]))
}

fn sign(secret: &WebhookSecret, id: &str, timestamp: &str, body: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(&secret.0).expect("HMAC takes keys of any length");
    mac.update(format!("{id}.{timestamp}.").as_bytes());
    mac.update(body);
    format!("v1,{}", BASE64.encode(&mac.finalize().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signatures were computed with the Python library `standardwebhooks`.
    #[test]
    fn each_secret_signs_the_id_the_time_and_the_body() {
        let secrets = [WebhookSecret(vec![1; 24]), WebhookSecret(vec![2; 64])];
        let now = Timestamp(1_700_000_000_999);
        let values = headers("hook.json", b"{}\n", &secrets, now).map(|(_, value)| value);
        let signatures = [
            "v1,erjXWm1G0tBCg1Vy8wQoGRV5fvtZ5rDOEmEEnBYB7Ew=",
            "v1,Hf9iec9vhN6ujbWhpRP1EllEjQSFJftwtnB4DV+TlgQ=",
        ];
        assert_eq!(
            values,
            ["msg_ff88e8f5112bb233de3b0603168190d5", "1700000000", &signatures.join(" ")]
        );
    }
}
