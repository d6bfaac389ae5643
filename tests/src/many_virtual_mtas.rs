//! The configuration of a provider that has a file and a virtual MTA for each customer.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rcgen::{KeyPair, PKCS_RSA_SHA256};

/// The source address of customer 0. Linux has all of 127.0.0.0/8 on the loopback interface.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 1);

/// The name of a customer's virtual MTA. Customers are numbered from 0.
#[must_use]
pub fn name(customer: u32) -> String {
    format!("customer{customer}")
}

/// The domain for which a customer's DKIM key signs.
#[must_use]
pub fn domain(customer: u32) -> String {
    format!("customer{customer}.example")
}

/// The source address of a customer's virtual MTA.
#[must_use]
pub const fn address(customer: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + customer)
}

/// The file that [`write`] makes for a customer.
#[must_use]
pub fn file(directory: &Path, customer: u32) -> PathBuf {
    directory.join(format!("customers/{}.conf", name(customer)))
}

/// Writes the files of `count` customers into `directory`, and returns the line that includes them.
/// Each has an address, a key file and three `<domain>` sections, and signs its mail.
///
/// All key files hold the same RSA key of 2048 bits, because generating one takes a tenth of a
/// second. Their texts differ, so a node has to parse each.
///
/// # Errors
///
/// Fails if a file cannot be written.
pub fn write(directory: &Path, count: u32) -> Result<String> {
    let pem = KeyPair::generate_for(&PKCS_RSA_SHA256)?.serialize_pem();
    let mut private = OpenOptions::new();
    private.write(true).create(true).truncate(true).mode(0o600);
    fs::create_dir_all(directory.join("customers"))?;
    fs::create_dir_all(directory.join("keys"))?;
    for customer in 0..count {
        let key = directory.join(format!("keys/{}.pem", name(customer)));
        private.open(&key)?.write_all(format!("{}\n{pem}", domain(customer)).as_bytes())?;
        fs::write(file(directory, customer), section(customer, &key))?;
    }
    Ok(format!("include {}/customers/*.conf\n", directory.display()))
}

fn section(customer: u32, key: &Path) -> String {
    let (name, domain, address) = (name(customer), domain(customer), address(customer));
    format!(
        "<virtual-mta {name}>\n smtp-source-host {address} mta.{domain}\n \
         domain-key s1, {domain}, {}\n \
         <domain *>\n  dkim-sign yes\n </domain>\n \
         <domain gmail.com>\n  max-smtp-out 5\n  max-msg-rate {}/h\n </domain>\n \
         <domain yahoo.com>\n  max-msg-per-connection 20\n </domain>\n</virtual-mta>\n",
        key.display(),
        10_000 + customer
    )
}
