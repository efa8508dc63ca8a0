//! The PEM and DER structures that requests and certificates share (RFC 5280, RFC 2986).
//!
//! rcgen cannot write these: its names hold one value per attribute, and Kubernetes has one
//! organization per group.

use jiff::Timestamp;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::SigningKey;
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, tags};

use crate::{Key, PkiError};

/// Enough for a chain of ten RSA certificates.
const MAX_PEM_BYTES: usize = 32 << 10;
const ECDSA_WITH_SHA256: &[u64] = &[1, 2, 840, 10045, 4, 3, 2];

/// Returns the contents of all PEM blocks with this label. There is at least one.
pub(crate) fn blocks(text: &[u8], label: &'static str) -> Result<Vec<Vec<u8>>, PkiError> {
    if text.len() > MAX_PEM_BYTES {
        return Err(PkiError::TooLarge(MAX_PEM_BYTES));
    }
    let blocks = pem::parse_many(text).map_err(PkiError::malformed("PEM text"))?;
    let blocks = blocks.into_iter().filter(|block| block.tag() == label);
    let blocks: Vec<_> = blocks.map(Pem::into_contents).collect();
    if blocks.is_empty() {
        return Err(PkiError::NoBlock(label));
    }
    Ok(blocks)
}

/// Signs `content`, and returns both as a PEM block.
pub(crate) fn signed(label: &str, content: &[u8], key: &Key) -> Result<String, PkiError> {
    let signature = key.0.sign(content)?;
    let der = yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_der(content);
            signature_algorithm(fields.next());
            fields
                .next()
                .write_bitvec_bytes(&signature, signature.len() * 8);
        });
    });
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    Ok(pem::encode_config(&Pem::new(label, der), config))
}

pub(crate) fn signature_algorithm(writer: DERWriter<'_>) {
    writer.write_sequence(|fields| oid(fields.next(), ECDSA_WITH_SHA256));
}

pub(crate) fn oid(writer: DERWriter<'_>, components: &[u64]) {
    writer.write_oid(&ObjectIdentifier::from_slice(components));
}

/// Writes a time in whole seconds, in the form that RFC 5280 requires for its year.
pub(crate) fn time(writer: DERWriter<'_>, time: Timestamp) {
    let text = time.strftime("%Y%m%d%H%M%SZ").to_string();
    let (tag, text) = if ("1950".."2050").contains(&text.as_str()) {
        (tags::TAG_UTCTIME, &text[2..])
    } else {
        (tags::TAG_GENERALIZEDTIME, &text[..])
    };
    writer.write_tagged_implicit(tag, |writer| writer.write_bytes(text.as_bytes()));
}

pub(crate) fn extension(
    writer: DERWriter<'_>,
    id: &[u64],
    critical: bool,
    value: impl FnOnce(DERWriter<'_>),
) {
    writer.write_sequence(|fields| {
        oid(fields.next(), id);
        if critical {
            fields.next().write_bool(true);
        }
        fields.next().write_bytes(&yasna::construct_der(value));
    });
}
