//! Protobuf encoding of a message's origin (SMTP, submission API or pickup directory).

use std::net::{IpAddr, Ipv4Addr};

use bytes::Bytes;
use convoy_message::{Origin, TlsInfo, received};
use convoy_proto::storage as proto;

use super::ids::{Result, Unreadable};

fn ip(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(v4) => Bytes::copy_from_slice(&v4.octets()),
        IpAddr::V6(v6) => Bytes::copy_from_slice(&v6.octets()),
    }
}

fn read_ip(bytes: &[u8]) -> Result<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Ok(v4.into());
    }
    let v6 = <[u8; 16]>::try_from(bytes).map_err(|_| Unreadable("IP address"))?;
    Ok(v6.into())
}

/// Encodes an origin; `None` for mail that the cluster generated itself.
pub(super) fn origin(origin: &Origin) -> Option<proto::SmtpOrigin> {
    match origin {
        Origin::Internal => None,
        Origin::Pickup { host } => Some(proto::SmtpOrigin {
            helo: host.clone(),
            client: ip(Ipv4Addr::LOCALHOST.into()),
            local: ip(Ipv4Addr::LOCALHOST.into()),
            picked_up: true,
            ..proto::SmtpOrigin::default()
        }),
        Origin::Smtp { helo, client, local, user, tls } => Some(proto::SmtpOrigin {
            helo: helo.clone(),
            client: ip(*client),
            local: ip(*local),
            user: user.clone(),
            tls: tls.as_ref().map(tls_info),
            ..proto::SmtpOrigin::default()
        }),
        Origin::Api { client, local, tls, key } => Some(proto::SmtpOrigin {
            helo: format!("[{}]", received::literal(*client)),
            client: ip(*client),
            local: ip(*local),
            tls: tls.as_ref().map(tls_info),
            by_http: true,
            api_key: key.clone().unwrap_or_default(),
            ..proto::SmtpOrigin::default()
        }),
    }
}

fn tls_info(tls: &TlsInfo) -> proto::TlsInfo {
    proto::TlsInfo { protocol: tls.protocol.clone(), cipher: tls.cipher.clone() }
}

pub(super) fn read_origin(smtp: proto::SmtpOrigin) -> Result<Origin> {
    if smtp.picked_up {
        return Ok(Origin::Pickup { host: smtp.helo });
    }
    let (client, local) = (read_ip(&smtp.client)?, read_ip(&smtp.local)?);
    let tls = smtp.tls.map(|tls| TlsInfo { protocol: tls.protocol, cipher: tls.cipher });
    if smtp.by_http {
        return Ok(Origin::Api {
            client,
            local,
            tls,
            key: Some(smtp.api_key).filter(|it| !it.is_empty()),
        });
    }
    Ok(Origin::Smtp { helo: smtp.helo, client, local, user: smtp.user, tls })
}
