//! Credentials of operators: which were made, and which were taken back.

use convoy_base::id::Role;
use data_encoding::HEXLOWER_PERMISSIVE;

use super::*;

/// The serial number of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(pub Vec<u8>);

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

/// The text is no serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a serial number has pairs of hexadecimal digits")]
pub struct NoSerial;

impl std::str::FromStr for Serial {
    type Err = NoSerial;

    fn from_str(text: &str) -> Result<Self, NoSerial> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| NoSerial)?;
        if bytes.is_empty() { Err(NoSerial) } else { Ok(Self(bytes)) }
    }
}

/// Credentials of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorPass {
    /// Whose.
    pub name: String,
    /// What they allow.
    pub role: Role,
    /// When they were made.
    pub made_at: Timestamp,
    /// Not good any more from then on.
    pub expires_at: Timestamp,
    /// When they were taken back.
    pub revoked_at: Option<Timestamp>,
}

impl OperatorPass {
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

impl Cluster {
    /// Were credentials with this serial number taken back? Nothing is known of those that have
    /// expired.
    #[must_use]
    pub fn is_revoked(&self, serial: &Serial) -> bool {
        self.passes.get(serial).is_some_and(|pass| pass.revoked_at.is_some())
    }
}

impl Change {
    /// Notes credentials that are made. Refused when there are too many.
    #[must_use]
    pub fn add_pass(serial: &Serial, pass: &OperatorPass) -> Self {
        change(Kind::AddPass(pass.row(serial)))
    }

    /// Takes back the credentials of an operator; gives their number.
    #[must_use]
    pub fn revoke_operator(name: &str) -> Self {
        let (name, serial) = (name.to_owned(), bytes::Bytes::new());
        change(Kind::RevokePasses(proto::cluster_change::RevokePasses { name, serial }))
    }

    /// Takes back one; gives how many that were.
    #[must_use]
    pub fn revoke_serial(serial: &Serial) -> Self {
        let (name, serial) = (String::new(), serial.0.clone().into());
        change(Kind::RevokePasses(proto::cluster_change::RevokePasses { name, serial }))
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
