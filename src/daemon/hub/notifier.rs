//! Posts the milestones of rollouts as CloudEvents, signed as Standard Webhooks specifies.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Request, Uri};
use jiff::Timestamp;
use muster_hub::Notification;
use muster_net::client::{basic_login, fetch};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_settings::Hub;
use ring::hmac;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::daemon::HubError;

/// The most notifications that wait for a slow receiver.
const QUEUE: usize = 1024;
const TIMEOUT: Duration = Duration::from_secs(10);
/// With the delays between them, the attempts span about a minute.
const ATTEMPTS: u32 = 7;
/// The longest `Retry-After` that is followed.
const MAX_PAUSE: Duration = Duration::from_secs(300);
const RETRY: BackoffPolicy = BackoffPolicy::new(Duration::from_secs(1), Duration::from_secs(30));

type BoxError = Box<dyn std::error::Error + Send + Sync>;

struct Webhook {
    /// It often contains a secret, so it is never logged.
    url: Uri,
    key_file: Option<PathBuf>,
}

/// Returns where to send notifications, and the task that delivers them in order.
pub(super) fn start(
    settings: &Hub,
) -> Result<Option<(mpsc::Sender<Notification>, impl Future<Output = ()> + use<>)>, HubError> {
    let Some(url) = &settings.notify_url else {
        return Ok(None);
    };
    if let Some(path) = &settings.notify_key_file {
        read_key(path).map_err(|source| HubError::Auth {
            key: "hub.notify_key_file",
            path: path.clone(),
            source,
        })?;
    }
    let webhook =
        Webhook::new(url, settings.notify_key_file.clone()).map_err(HubError::NotifyUrl)?;
    let (sender, mut queue) = mpsc::channel(QUEUE);
    let task = async move {
        while let Some(notification) = queue.recv().await {
            Box::pin(webhook.deliver(&notification)).await;
        }
    };
    Ok(Some((sender, task)))
}

fn read_key(path: &Path) -> Result<hmac::Key, BoxError> {
    Ok(signing_key(&muster_privatefiles::read_text(path)?)?)
}

/// Returns the pause that a receiver asks for, in seconds or as a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let pause = text.parse().map(Duration::from_secs).ok().or_else(|| {
        let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
        date.duration_since(Timestamp::now()).try_into().ok()
    });
    Some(pause?.min(MAX_PAUSE))
}

/// Reads a key in the standard's form, `whsec_` and Base64, or else as it is.
fn signing_key(text: &str) -> Result<hmac::Key, base64::DecodeError> {
    let text = text.trim();
    let bytes = text
        .strip_prefix("whsec_")
        .map_or_else(|| Ok(text.into()), |it| STANDARD.decode(it))?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

fn signature(key: &hmac::Key, id: &str, time: i64, body: &str) -> String {
    format!(
        "v1,{}",
        STANDARD.encode(hmac::sign(key, format!("{id}.{time}.{body}").as_bytes()))
    )
}

impl Webhook {
    fn new(url: &str, key_file: Option<PathBuf>) -> Result<Self, BoxError> {
        let url: Uri = url.parse()?;
        if !matches!(url.scheme_str(), Some("http" | "https")) {
            return Err("expected an HTTP or HTTPS URL".into());
        }
        Ok(Self { url, key_file })
    }

    async fn deliver(&self, notification: &Notification) {
        let Notification {
            namespace, name, ..
        } = notification;
        let (id, milestone) = (
            format!("{:032x}", rand::random::<u128>()),
            json!(notification.milestone),
        );
        let event = json!({
            "specversion": "1.0", "id": id, "time": notification.time,
            "type": format!("dev.muster.rollout.{}", milestone.as_str().unwrap_or_default()),
            "source": format!("/namespaces/{namespace}/manifestworkreplicasets/{name}"),
            "subject": notification.template,
            "datacontenttype": "application/json", "data": notification});
        let (body, mut backoff) = (event.to_string(), Backoff::new(RETRY));
        for attempt in 1..=ATTEMPTS {
            let answer = timeout(TIMEOUT, self.post(&id, &body)).await;
            let (error, asked) = match answer.unwrap_or_else(|it| Err(it.into())) {
                Ok(head) if head.status.is_success() => return,
                Ok(head) => (
                    format!("it answered {}", head.status),
                    retry_after(&head.headers),
                ),
                Err(error) => (error.to_string(), None),
            };
            warn!(namespace, name, %error, "failed to notify hub.notify_url (attempt {attempt} of {ATTEMPTS})");
            if attempt < ATTEMPTS {
                sleep(backoff.failed().max(asked.unwrap_or_default())).await;
            }
        }
    }

    async fn post(&self, id: &str, body: &str) -> Result<http::response::Parts, BoxError> {
        let time = Timestamp::now().as_second();
        let mut request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/cloudevents+json")
            .header("webhook-id", id)
            .header("webhook-timestamp", time);
        if let Some(file) = &self.key_file {
            request = request.header(
                "webhook-signature",
                signature(&read_key(file)?, id, time, body),
            );
        }
        if let Some(login) = basic_login(&self.url) {
            request = request.header(AUTHORIZATION, login);
        }
        let response = fetch(request.body(body.to_owned().into())?).await?;
        Ok(response.into_parts().0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_read_in_both_forms_and_limited() {
        let pause = |text| {
            retry_after(
                &[(RETRY_AFTER, http::HeaderValue::from_static(text))]
                    .into_iter()
                    .collect(),
            )
        };
        assert_eq!(pause("7"), Some(Duration::from_secs(7)));
        assert_eq!(pause("Fri, 01 Jan 2100 00:00:00 GMT"), Some(MAX_PAUSE));
        assert_eq!(pause("soon"), None);
    }

    /// The example in the libraries of Standard Webhooks.
    #[test]
    fn signatures_are_those_of_the_standard() {
        let key = signing_key("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signed = signature(
            &key,
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            r#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        assert!(signing_key("whsec_!").is_err() && Webhook::new("mailto:a@b", None).is_err());
    }
}
