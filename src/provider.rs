//! Requests to an OpenID Connect provider: for its endpoints, its keys and a user's tokens.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, request};
use http_body_util::{BodyExt, Limited};
use muster_net::pem;
use muster_pki::jwt::KeySet;
use muster_settings::Issuer;
use rustls::RootCertStore;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::{Url, form_urlencoded};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 1 << 20;

/// A request or a file has failed. The message has no secret.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {why}")]
pub struct ProviderError {
    place: String,
    why: String,
    /// Whether the provider has refused the request, so that a repeat would fail too.
    pub is_refusal: bool,
}

fn at<E: std::fmt::Display>(place: impl std::fmt::Display) -> impl Fn(E) -> ProviderError {
    move |why| ProviderError {
        place: place.to_string(),
        why: why.to_string(),
        is_refusal: false,
    }
}

#[derive(Debug, Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
}

/// What a login yields.
#[derive(Deserialize)]
#[expect(missing_debug_implementations, reason = "they are secret")]
pub struct Tokens {
    /// Names the user.
    pub id_token: String,
    /// Gets the next ones.
    pub refresh_token: Option<String>,
}

/// One provider.
#[derive(Debug, Clone)]
pub struct Provider(pub Issuer);

fn read(file: &Path) -> Result<Vec<u8>, ProviderError> {
    std::fs::read(file).map_err(at(file.display()))
}

impl Provider {
    /// Returns the provider at which people log in.
    pub fn of_people(issuers: Vec<Issuer>) -> Option<Self> {
        issuers
            .into_iter()
            .find(|it| it.client_id.is_some())
            .map(Self)
    }

    /// Returns the client as which they do.
    pub fn client_id(&self) -> &str {
        self.0.client_id.as_deref().unwrap_or_default()
    }

    fn roots(&self) -> Result<Option<RootCertStore>, ProviderError> {
        let Some(file) = &self.0.ca_file else {
            return Ok(None);
        };
        let certificates = pem::certificates(&read(file)?).map_err(at(file.display()))?;
        pem::roots(certificates)
            .map(Some)
            .map_err(at(file.display()))
    }

    fn client_secret(&self) -> Result<Option<String>, ProviderError> {
        let text = |file: &Path| muster_privatefiles::read_text(file).map_err(at(file.display()));
        let secret = self.0.client_secret_file.as_deref().map(text).transpose()?;
        Ok(secret.map(|it| it.trim().to_owned()))
    }

    /// Checks its files, and returns its keys if those are in one. The hub starts without the others.
    ///
    /// # Errors
    ///
    /// Fails if a file is unusable.
    pub fn local_keys(&self) -> Result<Option<KeySet>, ProviderError> {
        self.roots()?;
        self.client_secret()?;
        let file = self
            .0
            .jwks
            .as_ref()
            .filter(|it| !it.starts_with("https://"));
        let parse = |file: &String| KeySet::parse(&read(file.as_ref())?).map_err(at(file));
        file.map(parse).transpose()
    }

    /// Returns its current keys.
    ///
    /// # Errors
    ///
    /// Fails if they cannot be read.
    pub async fn keys(&self) -> Result<KeySet, ProviderError> {
        let url = match (self.local_keys()?, &self.0.jwks) {
            (Some(keys), _) => return Ok(keys),
            (None, Some(url)) => url.clone(),
            (None, None) => self.discover().await?.jwks_uri,
        };
        let keys: Value = self.send(&url, Request::builder(), String::new()).await?;
        KeySet::parse(keys.to_string().as_bytes()).map_err(at(&url))
    }

    async fn discover(&self) -> Result<Discovery, ProviderError> {
        let url = format!(
            "{}/.well-known/openid-configuration",
            self.0.url.trim_end_matches('/')
        );
        let found: Discovery = self.send(&url, Request::builder(), String::new()).await?;
        if found.issuer != self.0.url {
            return Err(at(&url)(format!("it names the issuer {:?}", found.issuer)));
        }
        Ok(found)
    }

    /// Returns where a browser begins the code flow, with these further parameters.
    ///
    /// # Errors
    ///
    /// Fails if the provider cannot be reached, or has no login page.
    pub async fn login_url(&self, parameters: &[(&str, &str)]) -> Result<Url, ProviderError> {
        let endpoint = self.discover().await?.authorization_endpoint;
        let endpoint = endpoint.filter(|it| it.starts_with("https://"));
        let endpoint =
            endpoint.ok_or_else(|| at(&self.0.url)("it has no login page with HTTPS"))?;
        let scope = [&["openid".to_owned()], &self.0.scopes[..]]
            .concat()
            .join(" ");
        let own = [
            ("response_type", "code"),
            ("client_id", self.client_id()),
            ("scope", &scope),
        ];
        Url::parse_with_params(&endpoint, own.iter().chain(parameters)).map_err(at(&endpoint))
    }

    /// Redeems a code or a refresh token.
    ///
    /// # Errors
    ///
    /// Fails if the provider cannot be reached, or refuses.
    pub async fn tokens(&self, grant: &[(&str, &str)]) -> Result<Tokens, ProviderError> {
        let endpoint = self.discover().await?.token_endpoint.unwrap_or_default();
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(grant)
            .append_pair("client_id", self.client_id())
            .finish();
        let mut request = Request::builder()
            .method("POST")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(secret) = self.client_secret()? {
            let encoded =
                |it: &str| form_urlencoded::byte_serialize(it.as_bytes()).collect::<String>();
            let login = STANDARD.encode([self.client_id(), &secret].map(encoded).join(":"));
            request = request.header(AUTHORIZATION, format!("Basic {login}"));
        }
        self.send(&endpoint, request, form).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        url: &str,
        request: request::Builder,
        body: String,
    ) -> Result<T, ProviderError> {
        if !url.starts_with("https://") {
            return Err(at(url)("expected an HTTPS URL"));
        }
        let (request, roots) = (
            request.uri(url).body(body.into()).map_err(at(url))?,
            self.roots()?,
        );
        let exchange = async {
            let response = muster_net::client::fetch_trusting(roots, request).await;
            let (head, body) = response.map_err(at(url))?.into_parts();
            let body = Limited::new(body, MAX_BYTES)
                .collect()
                .await
                .map_err(at(url))?;
            Ok((head.status, body.to_bytes()))
        };
        let answer = tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await;
        let (status, body) = answer.map_err(at(url))??;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        if !status.is_success() {
            let said =
                ["error", "error_description"].map(|it| json[it].as_str().unwrap_or_default());
            let why = format!("it answered {status} {:.300}", said.join(" "));
            return Err(ProviderError {
                is_refusal: matches!(status.as_u16(), 400 | 401),
                ..at(url)(why.trim_end().to_owned())
            });
        }
        // The message of the parser could quote a token.
        T::deserialize(json)
            .map_err(|_| at(url)("its answer is not what OpenID Connect prescribes"))
    }
}
