//! Counts the protobuf fields of a gRPC request while it arrives. A field of two bytes takes many
//! times that once it is decoded, so the number has to be limited before. Performs no I/O.

/// The bytes before each gRPC message: a flag and the length.
const PREFIX_BYTES: u8 = 5;

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Item {
    #[default]
    Tag,
    Number,
    Length,
    /// A value, of which this many bytes are left.
    Value(u64),
}

/// Counts the top-level fields. Invalid input gives some count, and is left to the decoder.
#[derive(Debug, Default)]
pub struct FieldCounter {
    fields: usize,
    /// The number of bytes that have been read of the prefix, and the length so far.
    prefix: (u8, u32),
    /// The bytes that are left of the current message.
    left: usize,
    item: Item,
    /// The value of an incomplete varint, and its number of bits.
    varint: (u64, u32),
}

impl FieldCounter {
    /// Reads the next bytes, and returns the number of fields so far.
    pub fn count(&mut self, mut bytes: &[u8]) -> usize {
        while let Some(&byte) = bytes.first() {
            let taken = match (self.left, self.item) {
                (0, _) => {
                    self.read_prefix(byte);
                    bytes = &bytes[1..];
                    continue;
                }
                (left, Item::Value(rest)) => {
                    let taken = rest.min(bytes.len().min(left) as u64);
                    self.item = value(rest - taken);
                    taken as usize
                }
                (_, Item::Tag | Item::Number | Item::Length) => {
                    self.read_varint(byte);
                    1
                }
            };
            self.left -= taken;
            bytes = &bytes[taken..];
        }
        self.fields
    }

    fn read_prefix(&mut self, byte: u8) {
        // The four bytes of the length shift the flag out.
        let (read, length) = (self.prefix.0 + 1, (self.prefix.1 << 8) | u32::from(byte));
        self.prefix = (read, length);
        if read == PREFIX_BYTES {
            *self = Self { fields: self.fields, left: length as usize, ..Self::default() };
        }
    }

    fn read_varint(&mut self, byte: u8) {
        let (low, bits) = std::mem::take(&mut self.varint);
        let number = low | u64::from(byte & 0x7f).checked_shl(bits).unwrap_or(0);
        if byte >= 0x80 {
            self.varint = (number, bits.saturating_add(7));
            return;
        }
        self.fields += usize::from(self.item == Item::Tag);
        self.item = match (self.item, number & 7) {
            (Item::Tag, 0) => Item::Number,
            (Item::Tag, 1) => value(8),
            (Item::Tag, 2) => Item::Length,
            (Item::Tag, 5) => value(4),
            (Item::Length, _) => value(number),
            (Item::Tag | Item::Number | Item::Value(_), _) => Item::Tag,
        };
    }
}

const fn value(bytes: u64) -> Item {
    if bytes == 0 { Item::Tag } else { Item::Value(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    #[test]
    fn fields_are_counted_wherever_the_input_is_split() {
        let text = [&[0x1a, 0x80, 0x01][..], &[0x12; 128]].concat();
        for (message, expected) in [
            (&[][..], 0),
            (&[0x12, 0, 0x12, 0, 0x12, 1, b'a'], 3),
            (&text, 1),
            (&[0x08, 0xff, 0x01, 0x0d, 1, 2, 3, 4, 0x09, 1, 2, 3, 4, 5, 6, 7, 8, 0x0b, 0x0c], 5),
            // The length of a field does not reach into the next message.
            (&[0x12, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 0], 1),
        ] {
            let input = framed(message).repeat(2);
            for size in [1, 2, 7, input.len()] {
                let (mut counter, mut count) = (FieldCounter::default(), 0);
                for piece in input.chunks(size) {
                    count = counter.count(piece);
                }
                assert_eq!(count, 2 * expected, "{message:?} {size}");
            }
        }
    }
}
