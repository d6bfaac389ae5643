//! Payloads of entries, made shorter for disks and for the way to other nodes.
//!
//! The commands of an entry have much in common: names of hosts, ciphers, extensions, whole accounting
//! rows. A packed payload begins with a byte that no protocol buffer begins with, so that one that is
//! left as it is needs no mark. Bodies travel beside the payload and are never packed.

use bytes::Bytes;
use lz4_flex::block::{compress_into, decompress, get_maximum_output_size};

/// Field 0, which protocol buffers do not have.
const PACKED: u8 = 0;
/// The mark, and how many bytes the payload has.
const HEAD: usize = 1 + size_of::<u32>();
/// A shorter payload is not worth it.
const WORTH_BYTES: usize = 256;
/// A payload is never longer. That of a message with very many recipients has some megabytes.
const PAYLOAD_MAX: usize = 256 << 20;

/// A payload that cannot be unpacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a packed payload is damaged")]
pub(crate) struct Damaged;

/// Packs a payload if that makes it shorter.
pub(crate) fn pack(payload: Bytes) -> Bytes {
    let Ok(length) = u32::try_from(payload.len()) else { return payload };
    if !(WORTH_BYTES..=PAYLOAD_MAX).contains(&payload.len()) {
        return payload;
    }
    let mut packed = vec![0; HEAD + get_maximum_output_size(payload.len())];
    packed[0] = PACKED;
    packed[1..HEAD].copy_from_slice(&length.to_be_bytes());
    match compress_into(&payload, &mut packed[HEAD..]) {
        Ok(count) if HEAD + count < payload.len() => {
            Bytes::copy_from_slice(&packed[..HEAD + count])
        }
        Ok(_) | Err(_) => payload,
    }
}

/// The payload as it was before [`pack`].
pub(crate) fn unpack(payload: &Bytes) -> Result<Bytes, Damaged> {
    if payload.first() != Some(&PACKED) {
        return Ok(payload.clone());
    }
    let (head, packed) = payload.split_at_checked(HEAD).ok_or(Damaged)?;
    let length = head[1..].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    if length > PAYLOAD_MAX {
        return Err(Damaged);
    }
    let payload = decompress(packed, length).map_err(|_| Damaged)?;
    if payload.len() == length { Ok(payload.into()) } else { Err(Damaged) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_repeats_itself_gets_shorter_and_reads_back() {
        let row = b"\x0a\x0btarget.test\x12\x16TLS_AES_256_GCM_SHA384";
        let payload = Bytes::from(row.repeat(40));
        let packed = pack(payload.clone());
        assert!(packed.len() * 8 < payload.len(), "{}", packed.len());
        assert_eq!(unpack(&packed), Ok(payload));
    }

    #[test]
    fn what_is_short_or_random_stays_as_it_is() {
        let random: Vec<u8> = std::iter::once(8).chain((0..4000).map(|_| rand::random())).collect();
        for payload in [Bytes::new(), Bytes::from_static(b"\x10\x01"), Bytes::from(random)] {
            assert_eq!(pack(payload.clone()), payload);
            assert_eq!(unpack(&payload), Ok(payload));
        }
    }

    #[test]
    fn damage_is_an_error() {
        let packed = pack(Bytes::from(vec![8; 1000]));
        let longer = [&packed[..1], &u32::MAX.to_be_bytes(), &packed[HEAD..]].concat();
        let other_length = [&packed[..1], &1001_u32.to_be_bytes(), &packed[HEAD..]].concat();
        for bytes in
            [packed[..3].to_vec(), packed[..packed.len() - 1].to_vec(), longer, other_length]
        {
            assert_eq!(unpack(&bytes.into()), Err(Damaged));
        }
    }
}
