//! The names that all listings share.

pub(super) use std::borrow::Cow;
pub(super) use std::collections::{BTreeMap, BTreeSet, HashMap};
pub(super) use std::fmt::{Debug, Display};
pub(super) use std::hash::Hash;
pub(super) use std::io;
pub(super) use std::net::{IpAddr, SocketAddr};
pub(super) use std::path::{Path, PathBuf};
pub(super) use std::str::FromStr;
pub(super) use std::sync::Arc;
pub(super) use std::time::{Duration, Instant};

pub(super) use arc_swap::ArcSwap;
pub(super) use bytes::Bytes;
pub(super) use convoy_node::clock::Timestamp;
pub(super) use convoy_node::id::{GroupId, Locator, MessageId, NodeId, QueueName};
pub(super) use convoy_node::{
    self as node, accounting, admin, clock, cluster, config, delivery, dns, id, ingress, message,
    queue, smtp, tls,
};
pub(super) use convoy_proto as proto;
pub(super) use futures_util::future::BoxFuture;
pub(super) use rustls_pki_types::CertificateDer;
pub(super) use tokio::sync::{mpsc, watch};
pub(super) use tonic::Streaming;
pub(super) use tonic::transport::Channel;
pub(super) use zeroize::Zeroizing;

pub(super) use super::checks::any;
pub(super) use super::indirect;
