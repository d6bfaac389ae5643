//! Supplies DNS answers to the DMARC evaluation.

use std::sync::Arc;

use convoy_mailauth::dmarc::{DmarcResolver, TxtAnswer};

use crate::{DnsError, Resolve};

/// A resolver in the form that [`convoy_mailauth::dmarc`] takes.
#[derive(Clone)]
pub struct DmarcDns(pub Arc<dyn Resolve>);

impl DmarcResolver for DmarcDns {
    async fn txt(&self, name: String) -> TxtAnswer {
        match self.0.texts(name).await {
            Ok(texts) => TxtAnswer::Records(texts),
            Err(DnsError::NoRecords) => TxtAnswer::Records(Vec::new()),
            Err(DnsError::NoSuchDomain) => TxtAnswer::NoSuchDomain,
            Err(DnsError::Temporary(reason)) => TxtAnswer::Failed(reason),
        }
    }
}
