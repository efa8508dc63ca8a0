//! Writes JSON with the escapes that Go uses.
//!
//! kube-apiserver stores the `data` of a ControllerRevision byte for byte, and encodes it again for
//! each patch. If that adds an escape, it refuses the patch as a change of `data`.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Request, Response};
use kube::Client;
use kube::client::Body;

const ESCAPES: [(char, &str); 5] = [
    ('&', "\\u0026"),
    ('<', "\\u003c"),
    ('>', "\\u003e"),
    ('\u{2028}', "\\u2028"),
    ('\u{2029}', "\\u2029"),
];

/// Returns a client that creates and replaces objects with Go's escapes. Use it to create a
/// ControllerRevision that will be patched.
pub fn with_go_escapes(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request| Box::pin(send(client.clone(), request)));
    Client::new(service, namespace)
}

async fn send(client: Client, request: Request<Body>) -> kube::Result<Response<Body>> {
    let content_type = request.headers().get(CONTENT_TYPE);
    if content_type.is_none_or(|it| it != "application/json") {
        return client.send(request).await;
    }
    let (mut head, body) = request.into_parts();
    let json = String::from_utf8(body.collect_bytes().await?.into());
    let body = Body::from(escaped(json.map_err(kube::Error::FromUtf8)?).into_bytes());
    head.headers.remove(CONTENT_LENGTH);
    client.send(Request::from_parts(head, body)).await
}

/// JSON has these characters only in strings, where an escape means the same.
fn escaped(mut json: String) -> String {
    for (character, escape) in ESCAPES {
        if json.contains(character) {
            json = json.replace(character, escape);
        }
    }
    json
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_escapes_are_those_of_go_and_keep_the_meaning() {
        let value = json!({"<": "a && b > \\& größe\u{2028}\u{2029}"});
        let text = escaped(value.to_string());
        let expected = r#"{"\u003c":"a \u0026\u0026 b \u003e \\\u0026 größe\u2028\u2029"}"#;
        assert_eq!(text, expected);
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }
}
