//! HTTPS for probes and the dashboard. The certificate is self-signed, unless its file is replaced.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use muster_net::pem;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use tracing::warn;

use muster_settings::TlsVersion;

/// Returns a key and its certificate as PEM: those in `file`, or else new ones, which it keeps there.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn identity(file: Option<&Path>, hosts: &[String]) -> io::Result<Vec<u8>> {
    if let Some(file) = file.filter(|it| it.exists()) {
        return std::fs::read(file);
    }
    let key = rcgen::KeyPair::generate().map_err(io::Error::other)?;
    let names = [&["localhost", "127.0.0.1"].map(str::to_owned), hosts].concat();
    let mut params = rcgen::CertificateParams::new(names).map_err(io::Error::other)?;
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "muster");
    let certificate = params.self_signed(&key).map_err(io::Error::other)?;
    let both = (key.serialize_pem() + &certificate.pem()).into_bytes();
    if let Some(file) = file {
        muster_privatefiles::create_parents(file)?;
        muster_privatefiles::replace(file, &both)?;
    }
    Ok(both)
}

/// The certificate that the port presents.
#[derive(Debug, Default)]
pub struct Presented(RwLock<Option<Arc<CertifiedKey>>>);

impl Presented {
    /// Uses an [`identity`] for new connections.
    ///
    /// # Errors
    ///
    /// Fails if the identity is unusable.
    pub fn set(&self, identity: &[u8]) -> io::Result<()> {
        let chain = pem::certificates(identity).map_err(io::Error::other)?;
        let key = pem::private_key(identity).map_err(io::Error::other)?;
        let both = CertifiedKey::from_der(chain, key, &ring::default_provider());
        let both = Arc::new(both.map_err(io::Error::other)?);
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(both);
        Ok(())
    }
}

impl ResolvesServerCert for Presented {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        (self.0.read().unwrap_or_else(PoisonError::into_inner)).clone()
    }
}

/// Builds the TLS configuration of the port.
///
/// `suites` are IANA names. As in Go, they apply only to TLS 1.2; the TLS 1.3 suites are always
/// enabled. Unknown names are skipped with a warning. Go supports more suites, all of them weaker.
///
/// # Errors
///
/// Fails if rustls rejects the configuration.
pub fn config(
    certificate: Arc<Presented>,
    min_version: Option<TlsVersion>,
    suites: &[String],
) -> io::Result<ServerConfig> {
    let versions: &[_] = match min_version {
        None | Some(TlsVersion::V12) => &[&TLS12, &TLS13],
        Some(TlsVersion::V13) => &[&TLS13],
    };
    Ok(
        ServerConfig::builder_with_provider(Arc::new(provider(suites)))
            .with_protocol_versions(versions)
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(certificate),
    )
}

fn provider(suites: &[String]) -> CryptoProvider {
    let mut provider = ring::default_provider();
    if suites.is_empty() {
        return provider;
    }
    let is_13 = |name: &str| name.starts_with("TLS13_");
    // rustls uses its own prefix for TLS 1.3 suites.
    let iana = |name: &str| name.replace("TLS13_", "TLS_");
    let known = |wanted: &String| {
        let all = &ring::default_provider().cipher_suites;
        all.iter().any(|suite| {
            suite
                .suite()
                .as_str()
                .is_some_and(|name| iana(name) == *wanted)
        })
    };
    for name in suites.iter().filter(|name| !known(name)) {
        warn!(
            name,
            "ignored unknown cipher suite in telemetry.tls_cipher_suites"
        );
    }
    provider.cipher_suites.retain(|suite| {
        let name = suite.suite().as_str().unwrap_or_default();
        is_13(name) || suites.iter().any(|wanted| wanted == name)
    });
    provider
}

#[cfg(test)]
mod tests {
    use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
    use rustls::{
        ClientConfig, DigitallySignedStruct, Error, ProtocolVersion, SignatureScheme,
        SupportedProtocolVersion,
    };
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio_rustls::TlsConnector;
    use tokio_util::sync::CancellationToken;

    use super::super::tests::{any_port, probes};
    use super::*;

    fn config(min_version: Option<TlsVersion>, suites: &[String]) -> io::Result<ServerConfig> {
        let certificate = Arc::new(Presented::default());
        certificate.set(&identity(None, &[])?)?;
        super::config(certificate, min_version, suites)
    }

    #[test]
    fn the_certificate_lasts() {
        let dir = tempfile::tempdir().unwrap();
        let load = || identity(Some(&dir.path().join("new/https.pem")), &[]).unwrap();
        assert_eq!(load(), load());
    }

    /// A verifier that accepts any certificate, as kubelets do.
    #[derive(Debug)]
    struct Kubelet;

    impl ServerCertVerifier for Kubelet {
        fn verify_server_cert(
            &self,
            _: &CertificateDer<'_>,
            _: &[CertificateDer<'_>],
            _: &ServerName<'_>,
            _: &[u8],
            _: UnixTime,
        ) -> Result<ServerCertVerified, Error> {
            Ok(ServerCertVerified::assertion())
        }

        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let schemes = ring::default_provider().signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signed, &schemes)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let schemes = ring::default_provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signed, &schemes)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ring::default_provider()
                .signature_verification_algorithms
                .supported_schemes()
        }
    }

    struct Response {
        text: String,
        version: ProtocolVersion,
        suite: String,
    }

    async fn get(
        address: SocketAddr,
        path: &str,
        version: &'static SupportedProtocolVersion,
    ) -> io::Result<Response> {
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Kubelet))
            .with_no_client_auth();
        let socket = TcpStream::connect(address).await?;
        let name = ServerName::try_from("10.0.0.1").unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect(name, socket).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        let read = stream.read_to_string(&mut text).await;
        read?;
        let connection = stream.get_ref().1;
        Ok(Response {
            text,
            version: connection.protocol_version().unwrap(),
            suite: format!(
                "{:?}",
                connection.negotiated_cipher_suite().unwrap().suite()
            ),
        })
    }

    async fn serve(config: ServerConfig) -> (SocketAddr, CancellationToken) {
        let shutdown = CancellationToken::new();
        let served = super::super::serve_tls(
            any_port(),
            probes(&[]),
            config,
            tokio::sync::watch::channel(None).1,
            shutdown.clone(),
        );
        let (address, _) = served.await.unwrap();
        (address, shutdown)
    }

    #[tokio::test]
    async fn https_serves_probes_but_not_actor_state() {
        let (address, shutdown) = serve(config(None, &[]).unwrap()).await;
        // An idle client does not block others.
        let silent = TcpStream::connect(address).await.unwrap();
        for (path, code) in [
            ("/healthz", "200"),
            ("/livez", "200"),
            ("/readyz", "200"),
            ("/metrics", "200"),
            ("/debug/actors", "404"),
            ("/", "404"),
            ("/dashboard/overview", "404"),
        ] {
            let response = get(address, path, &TLS13).await.unwrap();
            let line = format!("HTTP/1.1 {code} ");
            assert!(
                response.text.starts_with(&line),
                "{path}: {}",
                response.text
            );
            assert_eq!(response.version, ProtocolVersion::TLSv1_3);
        }
        let response = get(address, "/healthz", &TLS12).await.unwrap();
        assert_eq!(response.version, ProtocolVersion::TLSv1_2);
        drop(silent);
        shutdown.cancel();
    }

    #[tokio::test]
    async fn the_configured_version_and_suites_are_enforced() {
        let (address, shutdown) = serve(config(Some(TlsVersion::V13), &[]).unwrap()).await;
        assert!(get(address, "/healthz", &TLS12).await.is_err());
        get(address, "/healthz", &TLS13).await.unwrap();
        shutdown.cancel();

        let wanted = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
        let suites = [wanted.to_owned(), "TLS_RSA_WITH_RC4_128_SHA".to_owned()];
        let (address, shutdown) = serve(config(None, &suites).unwrap()).await;
        let response = get(address, "/healthz", &TLS12).await.unwrap();
        assert_eq!(response.suite, wanted);
        get(address, "/healthz", &TLS13).await.unwrap();
        shutdown.cancel();

        let weak = ["TLS_RSA_WITH_AES_128_CBC_SHA".to_owned()];
        let (address, shutdown) = serve(config(None, &weak).unwrap()).await;
        assert!(get(address, "/healthz", &TLS12).await.is_err());
        get(address, "/healthz", &TLS13).await.unwrap();
        shutdown.cancel();
    }

    #[tokio::test]
    async fn plain_http_is_not_answered() {
        let (address, shutdown) = serve(config(None, &[]).unwrap()).await;
        let mut plain = TcpStream::connect(address).await.unwrap();
        plain
            .write_all(b"GET /healthz HTTP/1.1\r\n\r\n")
            .await
            .unwrap();
        let mut response = Vec::new();
        let _ = plain.read_to_end(&mut response).await;
        assert!(!response.starts_with(b"HTTP"));
        shutdown.cancel();
    }
}
