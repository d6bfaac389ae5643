//! LZ4 compression of entry payloads, to save disk writes and network traffic.
//!
//! The commands in an entry are highly redundant: host names, ciphers, extensions, whole accounting
//! rows. A compressed payload starts with a byte that no protobuf message starts with, so an
//! uncompressed one needs no marker. Message bodies are carried outside the payload and are never
//! compressed.

use bytes::Bytes;
use lz4_flex::block::{compress_into, decompress, get_maximum_output_size};

/// The first byte of a compressed payload. It would be field number 0, which protobuf does not
/// allow.
const COMPRESSED: u8 = 0;
/// The size of the header: the marker byte and the uncompressed length.
const HEADER_BYTES: usize = 1 + size_of::<u32>();
/// Payloads shorter than this are not worth compressing.
const MIN_COMPRESS_BYTES: usize = 256;
/// An upper bound for the size of a payload. A message with very many recipients needs a few
/// megabytes.
const PAYLOAD_MAX: usize = 256 << 20;

/// A payload cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a compressed payload is damaged")]
pub(crate) struct DamagedPayload;

/// Compresses a payload if that makes it shorter.
pub(crate) fn compress_payload(payload: Bytes) -> Bytes {
    let Ok(length) = u32::try_from(payload.len()) else { return payload };
    if !(MIN_COMPRESS_BYTES..=PAYLOAD_MAX).contains(&payload.len()) {
        return payload;
    }
    let mut packed = vec![0; HEADER_BYTES + get_maximum_output_size(payload.len())];
    packed[0] = COMPRESSED;
    packed[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    match compress_into(&payload, &mut packed[HEADER_BYTES..]) {
        Ok(count) if HEADER_BYTES + count < payload.len() => {
            Bytes::copy_from_slice(&packed[..HEADER_BYTES + count])
        }
        Ok(_) | Err(_) => payload,
    }
}

/// Restores the original payload, decompressing it if it is compressed.
pub(crate) fn decompress_payload(payload: &Bytes) -> Result<Bytes, DamagedPayload> {
    if payload.first() != Some(&COMPRESSED) {
        return Ok(payload.clone());
    }
    let (head, packed) = payload.split_at_checked(HEADER_BYTES).ok_or(DamagedPayload)?;
    let length = head[1..].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    if length > PAYLOAD_MAX {
        return Err(DamagedPayload);
    }
    let payload = decompress(packed, length).map_err(|_| DamagedPayload)?;
    if payload.len() == length { Ok(payload.into()) } else { Err(DamagedPayload) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repetitive_payload_shrinks_and_round_trips() {
        let row = b"\x0a\x0btarget.test\x12\x16TLS_AES_256_GCM_SHA384";
        let payload = Bytes::from(row.repeat(40));
        let packed = compress_payload(payload.clone());
        assert!(packed.len() * 8 < payload.len(), "{}", packed.len());
        assert_eq!(decompress_payload(&packed), Ok(payload));
    }

    #[test]
    fn short_and_random_payloads_stay_uncompressed() {
        let random: Vec<u8> = std::iter::once(8).chain((0..4000).map(|_| rand::random())).collect();
        for payload in [Bytes::new(), Bytes::from_static(b"\x10\x01"), Bytes::from(random)] {
            assert_eq!(compress_payload(payload.clone()), payload);
            assert_eq!(decompress_payload(&payload), Ok(payload));
        }
    }

    #[test]
    fn damage_is_an_error() {
        let packed = compress_payload(Bytes::from(vec![8; 1000]));
        let longer = [&packed[..1], &u32::MAX.to_be_bytes(), &packed[HEADER_BYTES..]].concat();
        let other_length =
            [&packed[..1], &1001_u32.to_be_bytes(), &packed[HEADER_BYTES..]].concat();
        for bytes in
            [packed[..3].to_vec(), packed[..packed.len() - 1].to_vec(), longer, other_length]
        {
            assert_eq!(decompress_payload(&bytes.into()), Err(DamagedPayload));
        }
    }
}
