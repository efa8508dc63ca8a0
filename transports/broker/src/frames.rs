//! Inspects incoming packets and rejects illegal ones that mqtt5 would accept.

use mqtt5::protocol::v5::reason_codes::ReasonCode;

/// A protocol violation by a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Violation {
    Malformed,
    Protocol,
}

impl Violation {
    pub(crate) const fn reason(self) -> ReasonCode {
        match self {
            Self::Malformed => ReasonCode::MalformedPacket,
            Self::Protocol => ReasonCode::ProtocolError,
        }
    }
}

const CONNACK: u8 = 2;
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREL: u8 = 6;
const PUBCOMP: u8 = 7;
const SUBSCRIBE: u8 = 8;
const SUBACK: u8 = 9;
const UNSUBSCRIBE: u8 = 10;
const UNSUBACK: u8 = 11;
const PINGRESP: u8 = 13;

/// Bits of the first byte of PUBLISH.
const RETAIN: u8 = 1;
const DUP: u8 = 8;

/// Size of a topic's length prefix.
const LENGTH_BYTES: usize = 2;

/// An incremental packet inspector.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    place: Position,
    first: u8,
    /// The number of remaining bytes in the packet.
    left: usize,
    /// The start of the packet's body, as far as it is inspected.
    head: Vec<u8>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Position {
    #[default]
    First,
    /// Reading the remaining length, with the number of bits read so far.
    Length(u32),
    Head,
    Rest,
}

/// The header of an incoming PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Publish {
    /// Whether it sets a retained message.
    pub(crate) keeps: bool,
    /// Whether it clears a retained message with an empty payload.
    pub(crate) forgets: bool,
}

impl Scanner {
    /// Inspects more bytes. On a violation, also returns how many of them may still be passed on.
    pub(crate) fn scan(
        &mut self,
        bytes: &[u8],
        mut publish: impl FnMut(Publish),
    ) -> Result<(), (usize, Violation)> {
        let mut at = 0;
        while let Some(byte) = bytes.get(at) {
            let wrong = |violation| (at, violation);
            match self.place {
                Position::First => {
                    self.first = *byte;
                    self.left = 0;
                    self.head.clear();
                    check_first(*byte).map_err(wrong)?;
                    self.place = Position::Length(0);
                    at += 1;
                }
                Position::Length(bits) => {
                    self.left |= usize::from(byte & 0x7F) << bits;
                    if byte & 0x80 == 0 {
                        self.place = if self.left == 0 {
                            Position::First
                        } else {
                            Position::Head
                        };
                        // An empty packet has no body to inspect.
                        if self.left == 0 && self.kind() == PUBLISH {
                            return Err(wrong(Violation::Malformed));
                        }
                    } else if bits == 21 {
                        return Err(wrong(Violation::Malformed));
                    } else {
                        self.place = Position::Length(bits + 7);
                    }
                    at += 1;
                }
                Position::Head => {
                    let wanted = self.wanted();
                    if self.head.len() < wanted {
                        // Hold back the last byte of a rejected packet.
                        self.head.push(*byte);
                        self.left -= 1;
                        let end = self.left == 0 || self.head.len() >= self.wanted();
                        if end {
                            self.check_head(&mut publish).map_err(wrong)?;
                            self.place = if self.left == 0 {
                                Position::First
                            } else {
                                Position::Rest
                            };
                        }
                        at += 1;
                    } else {
                        self.place = Position::Rest;
                    }
                }
                Position::Rest => {
                    let take = self.left.min(bytes.len() - at);
                    self.left -= take;
                    at += take;
                    if self.left == 0 {
                        self.place = Position::First;
                    }
                }
            }
        }
        Ok(())
    }

    const fn kind(&self) -> u8 {
        self.first >> 4
    }

    const fn qos(&self) -> u8 {
        (self.first >> 1) & 3
    }

    /// Returns how many bytes of the body are needed, based on those seen so far.
    fn wanted(&self) -> usize {
        match self.kind() {
            PUBACK..=PUBCOMP | SUBSCRIBE | UNSUBSCRIBE => 2,
            PUBLISH => {
                let Some(topic) = self.two(0) else {
                    return LENGTH_BYTES;
                };
                let id = if self.qos() > 0 { 2 } else { 0 };
                let properties = LENGTH_BYTES + usize::from(topic) + id;
                // The length of the properties has up to four bytes, of which the last is below 128.
                let length = self.head.get(properties..).unwrap_or_default();
                let ends = length.iter().position(|byte| byte & 0x80 == 0);
                match ends {
                    Some(last) => properties + last + 1,
                    None => properties + (length.len() + 1).min(4),
                }
            }
            _ => 0,
        }
    }

    /// Reads a big-endian `u16` from the head.
    fn two(&self, at: usize) -> Option<u16> {
        let bytes = self.head.get(at..at + 2)?;
        Some(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn check_head(&self, publish: &mut impl FnMut(Publish)) -> Result<(), Violation> {
        match self.kind() {
            PUBLISH => {
                let topic = usize::from(self.two(0).ok_or(Violation::Malformed)?);
                let mut properties = LENGTH_BYTES + topic;
                if self.qos() > 0 {
                    if self.two(properties).ok_or(Violation::Malformed)? == 0 {
                        return Err(Violation::Malformed);
                    }
                    properties += 2;
                }
                let length = self.head.get(properties..).unwrap_or_default();
                if length.last().is_none_or(|byte| byte & 0x80 != 0) {
                    return Err(Violation::Malformed);
                }
                let length = length
                    .iter()
                    .rev()
                    .fold(0_usize, |sum, byte| (sum << 7) | usize::from(byte & 0x7F));
                let payload = self.left.checked_sub(length).ok_or(Violation::Malformed)?;
                let retain = self.first & RETAIN != 0;
                publish(Publish {
                    keeps: retain && payload > 0,
                    forgets: retain && payload == 0,
                });
                Ok(())
            }
            PUBACK..=PUBCOMP | SUBSCRIBE | UNSUBSCRIBE => match self.two(0) {
                None => Err(Violation::Malformed),
                Some(0) => Err(Violation::Protocol),
                Some(_) => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Validates the first byte of a packet.
const fn check_first(first: u8) -> Result<(), Violation> {
    let flags = first & 0x0F;
    match first >> 4 {
        CONNACK | SUBACK | UNSUBACK | PINGRESP => Err(Violation::Protocol),
        0 => Err(Violation::Malformed),
        PUBLISH => {
            let qos = (first >> 1) & 3;
            if qos == 3 || (qos == 0 && first & DUP != 0) {
                Err(Violation::Malformed)
            } else {
                Ok(())
            }
        }
        PUBREL | SUBSCRIBE | UNSUBSCRIBE if flags == 2 => Ok(()),
        PUBREL | SUBSCRIBE | UNSUBSCRIBE => Err(Violation::Malformed),
        _ if flags == 0 => Ok(()),
        _ => Err(Violation::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans the bytes, checking that the result does not depend on how they are split.
    fn scan(bytes: &[u8]) -> (Vec<bool>, Result<(), Violation>) {
        let whole = {
            let mut seen = Vec::new();
            let result = Scanner::default().scan(bytes, |publish| seen.push(publish.keeps));
            (seen, result.map_err(|(_, violation)| violation))
        };
        let mut seen = Vec::new();
        let mut scanner = Scanner::default();
        let mut result = Ok(());
        for byte in bytes {
            result = scanner
                .scan(&[*byte], |publish| seen.push(publish.keeps))
                .map_err(|(_, violation)| violation);
            if result.is_err() {
                break;
            }
        }
        assert_eq!(whole, (seen, result));
        whole
    }

    #[test]
    fn legal_packets_pass() {
        for (bytes, seen) in [
            (&b"\xc0\x00\xe0\x00"[..], &[][..]),
            (b"\x10\x0f\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x02c1", &[]),
            (b"\x82\x08\x00\x01\x00\x00\x02ab\x00", &[]),
            (b"\x40\x02\x00\x01\x62\x02\x00\x01", &[]),
            // Messages: of QoS 0, retained, without payload, with properties.
            (b"\x30\x05\x00\x01a\x00x", &[false]),
            (b"\x31\x05\x00\x01a\x00x", &[true]),
            (b"\x31\x04\x00\x01a\x00", &[false]),
            (b"\x33\x07\x00\x01a\x00\x01\x00x", &[true]),
            (b"\x3b\x06\x00\x01a\x00\x01\x00", &[false]),
            (b"\x33\x09\x00\x01a\x00\x01\x02\x01\x01x", &[true]),
            (b"\x33\x08\x00\x01a\x00\x01\x02\x01\x01\xc0\x00", &[false]),
            (
                b"\x31\x05\x00\x01a\x00x\x30\x05\x00\x01a\x00x",
                &[true, false],
            ),
        ] {
            assert_eq!(scan(bytes), (seen.to_vec(), Ok(())), "{bytes:?}");
        }
        // The length of the properties has two bytes.
        let mut long = b"\x31\x85\x01\x00\x01a\x80\x01".to_vec();
        long.extend([0x26; 128]);
        assert_eq!(scan(&long), (vec![false], Ok(())));
        long[1] += 1;
        long.push(b'x');
        assert_eq!(scan(&long), (vec![true], Ok(())));
    }

    #[test]
    fn illegal_packets_are_reported() {
        use Violation::{Malformed, Protocol};
        for (bytes, violation) in [
            (&b"\x00\x00"[..], Malformed),
            (b"\x20\x03\x00\x00\x00", Protocol),
            (b"\x90\x04\x00\x01\x00\x00", Protocol),
            (b"\xb0\x04\x00\x01\x00\x00", Protocol),
            (b"\xd0\x00", Protocol),
            // Flags, and lengths.
            (b"\x36\x05\x00\x01a\x00x", Malformed),
            (b"\x38\x05\x00\x01a\x00x", Malformed),
            (b"\x80\x08\x00\x01", Malformed),
            (b"\xc1\x00", Malformed),
            (b"\xc0\xff\xff\xff\xff", Malformed),
            (b"\x30\x00", Malformed),
            (b"\x30\x01\x00", Malformed),
            (b"\x30\x03\x00\x01a", Malformed),
            (b"\x30\x04\x00\x01a\x01", Malformed),
            (b"\x30\x07\x00\x01a\xff\xff\xff\xff", Malformed),
            (b"\x82\x01\x00", Malformed),
            // A packet id of 0 is illegal.
            (b"\x32\x07\x00\x01a\x00\x00\x00x", Malformed),
            (b"\x82\x08\x00\x00\x00\x00\x02ab\x00", Protocol),
            (b"\xa2\x07\x00\x00\x00\x00\x02ab", Protocol),
            (b"\x40\x02\x00\x00", Protocol),
            (b"\x62\x02\x00\x00", Protocol),
        ] {
            assert_eq!(scan(bytes), (vec![], Err(violation)), "{bytes:?}");
        }
    }

    #[test]
    fn bytes_before_a_violation_pass() {
        let mut scanner = Scanner::default();
        let result = scanner.scan(b"\xc0\x00\xd0\x00", |_| {});
        assert_eq!(result, Err((2, Violation::Protocol)));
        let mut scanner = Scanner::default();
        let result = scanner.scan(b"\xc0\x00\x82\x08\x00\x00\x00", |_| {});
        // The last byte of the id stays behind, so that the packet is never whole.
        assert_eq!(result, Err((5, Violation::Protocol)));
    }
}
