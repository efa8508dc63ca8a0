//! Posts the milestones of rollouts as CloudEvents, signed as Standard Webhooks specifies.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Uri};
use jiff::Timestamp;
use kube::{Client, Config};
use muster_hub::Notification;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use ring::hmac;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::runtime::HubError;
use crate::settings::Hub;

/// The most notifications that wait for a slow receiver.
const QUEUE: usize = 1024;
const TIMEOUT: Duration = Duration::from_secs(10);
/// With the delays between them, the attempts span about a minute.
const ATTEMPTS: u32 = 7;
const RETRY: BackoffPolicy = BackoffPolicy::new(Duration::from_secs(1), Duration::from_secs(30));

type BoxError = Box<dyn std::error::Error + Send + Sync>;

struct Webhook {
    client: Client,
    /// The path and query. They often contain a secret, so they are never logged.
    path: Uri,
    key: Option<hmac::Key>,
}

/// Returns where to send notifications, and the task that delivers them in order.
pub(super) fn start(
    settings: &Hub,
) -> Result<Option<(mpsc::Sender<Notification>, impl Future<Output = ()> + use<>)>, HubError> {
    let Some(url) = &settings.notify_url else {
        return Ok(None);
    };
    let key = settings.notify_key_file.as_ref().map(|path| {
        let read = || Ok(signing_key(&std::fs::read_to_string(path)?)?);
        read().map_err(|source| HubError::Auth {
            key: "hub.notify_key_file",
            path: path.clone(),
            source,
        })
    });
    let webhook = Webhook::new(url, key.transpose()?).map_err(HubError::NotifyUrl)?;
    let (sender, mut queue) = mpsc::channel(QUEUE);
    let task = async move {
        while let Some(notification) = queue.recv().await {
            Box::pin(webhook.deliver(&notification)).await;
        }
    };
    Ok(Some((sender, task)))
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
    fn new(url: &str, key: Option<hmac::Key>) -> Result<Self, BoxError> {
        let url: Uri = url.parse()?;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.authority())
        else {
            return Err("expected an HTTP or HTTPS URL".into());
        };
        Ok(Self {
            client: Client::try_from(Config::new(format!("{scheme}://{host}").parse()?))?,
            path: url.path_and_query().map_or("/", |it| it.as_str()).parse()?,
            key,
        })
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
            let Err(error) = timeout(TIMEOUT, self.post(&id, &body))
                .await
                .unwrap_or_else(|it| Err(it.into()))
            else {
                return;
            };
            warn!(namespace, name, %error, "failed to notify hub.notify_url (attempt {attempt} of {ATTEMPTS})");
            if attempt < ATTEMPTS {
                sleep(backoff.failed()).await;
            }
        }
    }

    async fn post(&self, id: &str, body: &str) -> Result<(), BoxError> {
        let time = Timestamp::now().as_second();
        let mut request = Request::post(self.path.clone())
            .header(http::header::CONTENT_TYPE, "application/cloudevents+json")
            .header("webhook-id", id)
            .header("webhook-timestamp", time);
        if let Some(key) = &self.key {
            request = request.header("webhook-signature", signature(key, id, time, body));
        }
        let status = self
            .client
            .send(request.body(body.as_bytes().to_vec().into())?)
            .await?
            .status();
        status
            .is_success()
            .then_some(())
            .ok_or_else(|| format!("it answered {status}").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
