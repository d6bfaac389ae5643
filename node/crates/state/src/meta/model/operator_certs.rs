//! Operator certificates: the records of those issued and revoked.

use std::fmt;

use convoy_base::clock::Timestamp;
use convoy_base::id::Role;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Kind;
use data_encoding::HEXLOWER_PERMISSIVE;

use super::bad_row::BadRow;
use crate::meta::change::Change;

/// The serial number of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(pub Vec<u8>);

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

/// The text is not a valid serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a serial number consists of pairs of hexadecimal digits")]
pub struct InvalidSerial;

impl std::str::FromStr for Serial {
    type Err = InvalidSerial;

    fn from_str(text: &str) -> Result<Self, InvalidSerial> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| InvalidSerial)?;
        if bytes.is_empty() { Err(InvalidSerial) } else { Ok(Self(bytes)) }
    }
}

/// The record of an operator certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorCertRecord {
    /// The operator's name.
    pub name: String,
    /// The role that the certificate grants.
    pub role: Role,
    /// When the certificate was issued.
    pub made_at: Timestamp,
    /// When the certificate expires.
    pub expires_at: Timestamp,
    /// When the certificate was revoked, if it was.
    pub revoked_at: Option<Timestamp>,
}

impl OperatorCertRecord {
    pub(crate) fn row(&self, serial: &Serial) -> proto::OperatorPass {
        proto::OperatorPass {
            serial: serial.0.clone().into(),
            name: self.name.clone(),
            role: self.role.to_string(),
            made_at: self.made_at.0,
            expires_at: self.expires_at.0,
            revoked_at: self.revoked_at.map_or(0, |at| at.0),
        }
    }

    pub fn read(row: proto::OperatorPass) -> Result<(Serial, Self), BadRow> {
        let pass = Self {
            name: row.name,
            role: row.role.parse().map_err(|_| BadRow("a role"))?,
            made_at: Timestamp(row.made_at),
            expires_at: Timestamp(row.expires_at),
            revoked_at: (row.revoked_at != 0).then_some(Timestamp(row.revoked_at)),
        };
        Ok((Serial(row.serial.to_vec()), pass))
    }
}

impl Change {
    /// Records a newly issued operator certificate. Refused if there are too many.
    #[must_use]
    pub fn add_pass(serial: &Serial, pass: &OperatorCertRecord) -> Self {
        Self::of(Kind::AddPass(pass.row(serial)))
    }

    /// Revokes all certificates of an operator and yields their number.
    #[must_use]
    pub fn revoke_operator(name: &str) -> Self {
        let (name, serial) = (name.to_owned(), bytes::Bytes::new());
        Self::of(Kind::RevokePasses(proto::cluster_change::RevokePasses { name, serial }))
    }

    /// Revokes the certificate with this serial number and yields the number of certificates
    /// revoked.
    #[must_use]
    pub fn revoke_serial(serial: &Serial) -> Self {
        let (name, serial) = (String::new(), serial.0.clone().into());
        Self::of(Kind::RevokePasses(proto::cluster_change::RevokePasses { name, serial }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_numbers_are_hexadecimal() {
        let serial = Serial(vec![0, 0x7f, 0xff]);
        assert_eq!(serial.to_string(), "007fff");
        assert_eq!("007FfF".parse::<Serial>().unwrap(), serial);
        for bad in ["", "0", "0x", "00 1", "\u{e9}0"] {
            assert!(bad.parse::<Serial>().is_err(), "{bad}");
        }
    }
}
