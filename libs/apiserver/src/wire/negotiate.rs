//! Which form of a response a request accepts.

use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};

use super::encoding::Encoding;

/// The form of objects in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// Objects as they are.
    #[default]
    Object,
    /// `meta.k8s.io/v1` Table.
    Table,
    /// `meta.k8s.io/v1` PartialObjectMetadata(List).
    Metadata,
    /// A [receipt](super::receipt) for one object, which only muster's agent asks for.
    Receipt,
    /// `apidiscovery.k8s.io/v2` lists.
    AggregatedDiscovery,
}

/// A media type that the client accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Media {
    pub(crate) form: Form,
    pub(crate) encoding: Encoding,
}

/// Picks the `offered` media type that the client prefers: by weight, then specificity, then order.
pub(crate) fn accepted(headers: &HeaderMap, offered: impl Fn(Media) -> bool) -> Option<Media> {
    let accept = headers.get(ACCEPT).and_then(|v| v.to_str().ok());
    accept
        .unwrap_or_default()
        .split(',')
        .filter_map(parse_range)
        .filter(|(_, media)| offered(*media))
        .reduce(|best, next| if next.0 > best.0 { next } else { best })
        .map(|(_, media)| media)
}

/// Picks the encoding of a `Status` or a discovery document.
pub(crate) fn encoding(headers: &HeaderMap) -> Encoding {
    accepted(headers, |media| media.form == Form::Object)
        .unwrap_or_default()
        .encoding
}

/// Returns the weight, specificity and meaning of a media range.
fn parse_range(range: &str) -> Option<((f32, u8), Media)> {
    let mut parts = range.split(';').map(str::trim);
    let (encoding, specificity) = match parts.next()? {
        "" | "*" | "*/*" => (Encoding::Json, 0),
        "application/*" => (Encoding::Json, 1),
        name => (Encoding::of(name)?, 2),
    };
    let [kind, group, version, weight] = ["as=", "g=", "v=", "q="].map(|name| {
        parts
            .clone()
            .find_map(|part| part.strip_prefix(name))
            .unwrap_or_default()
    });
    let form = match (kind, group, version) {
        // muster's client names the second before metadata, which it wants only from other servers.
        ("", _, _) | ("Objects", "muster.dev", "v1") => Form::Object,
        ("Receipt", "muster.dev", "v1") if encoding == Encoding::Json => Form::Receipt,
        ("Table", "meta.k8s.io", "v1") => Form::Table,
        ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", "v1") => {
            Form::Metadata
        }
        ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => Form::AggregatedDiscovery,
        _ => return None,
    };
    Some((
        (weight.parse().unwrap_or(1.0), specificity),
        Media { form, encoding },
    ))
}

/// The response media type of `OpenAPI` version 2 in protobuf.
pub(crate) const OPENAPI_PROTOBUF: &str =
    "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Returns whether the client accepts `OpenAPI` version 2 in protobuf. kubectl requests it under a
/// different media type than the response has.
pub(crate) fn wants_openapi_protobuf(headers: &HeaderMap) -> bool {
    let accept = headers.get(ACCEPT).and_then(|v| v.to_str().ok());
    accept.is_some_and(|accept| accept.contains("application/com.github.proto-openapi.spec.v2"))
}

/// The content type of a request's body, without parameters.
pub(crate) fn content_type(headers: &HeaderMap) -> &str {
    headers
        .get(CONTENT_TYPE)
        .and_then(|v| v.to_str().ok())
        .and_then(|v| v.split(';').next())
        .unwrap_or_default()
        .trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_beats_specificity_which_beats_order() {
        for (accept, expected) in [
            ("", Some(Encoding::Json)),
            ("application/yaml, application/json", Some(Encoding::Yaml)),
            ("*/*, application/yaml", Some(Encoding::Yaml)),
            ("*/*, application/yaml;q=0.9", Some(Encoding::Json)),
            ("application/yaml;as=Unknown, */*", Some(Encoding::Json)),
            ("application/vnd.kubernetes.protobuf, text/html", None),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            let media = accepted(&headers, |media| media.encoding != Encoding::Protobuf);
            assert_eq!(media.map(|media| media.encoding), expected, "{accept}");
        }
    }
}
