//! The certificates of a gRPC port whose hub has no CA of its own.

use std::path::{Path, PathBuf};

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use muster_pki::{Authority, Key, SigningRequest};
use muster_registration::names;

/// A CA, and the server certificate that it has signed.
#[derive(Debug)]
pub(crate) struct GrpcPki {
    ca: Authority,
    dir: PathBuf,
}

impl GrpcPki {
    /// Writes a new CA and server certificate to `dir`, replacing earlier ones.
    pub(crate) fn new(dir: &Path) -> Result<Self> {
        let ca = Authority::generate()?;
        let (certificate, key) = ca.issue_server(vec!["127.0.0.1".to_owned()])?;
        std::fs::write(dir.join("grpc-ca.pem"), ca.pem())?;
        std::fs::write(dir.join("grpc-server.pem"), certificate + &key.to_pem())?;
        let dir = dir.to_owned();
        Ok(Self { ca, dir })
    }

    /// Returns the keys of `[grpc]` for the server's certificates.
    pub(crate) fn server(&self) -> String {
        let dir = self.dir.display();
        format!(
            "cert_file = '{dir}/grpc-server.pem'\nkey_file = '{dir}/grpc-server.pem'\n\
             client_ca_file = '{dir}/grpc-ca.pem'\n"
        )
    }

    /// Returns the section `[grpc]` of the agent of a cluster that the hub already has.
    pub(crate) fn agent(&self, url: &str, cluster: &str) -> Result<String> {
        let (file, dir) = (self.issue(cluster, Timestamp::now())?, self.dir.display());
        Ok(format!(
            "[grpc]\nurl = '{url}'\nca_file = '{dir}/grpc-ca.pem'\nclient_cert_file = '{file}'\n\
             client_key_file = '{file}'\n"
        ))
    }

    /// Replaces an agent's certificate with one for the hour after `from`, and returns its file.
    pub(crate) fn issue(&self, cluster: &str, from: Timestamp) -> Result<String> {
        let (key, dir) = (Key::generate()?, self.dir.display());
        let request = SigningRequest::create(&names::agent_subject(cluster, "agent"), &key)?;
        let request = SigningRequest::parse(request.as_bytes())?;
        let certificate = self
            .ca
            .issue(&request, from..from + SignedDuration::from_hours(1))?;
        let file = format!("{dir}/grpc-{cluster}.pem");
        muster_privatefiles::replace(file.as_ref(), (certificate + &key.to_pem()).as_bytes())?;
        Ok(file)
    }
}

/// Gives a cluster's agent the rights that it would get by joining.
pub(crate) async fn allow_works(hub: &kube::Client, cluster: &str) -> Result<()> {
    use muster_membership::create_if_absent;
    use muster_registration::rbac;
    for role in rbac::shared_roles() {
        create_if_absent(&kube::Api::all(hub.clone()), &role).await?;
    }
    let bindings = kube::Api::namespaced(hub.clone(), cluster);
    Ok(create_if_absent(&bindings, &rbac::work_binding(cluster))
        .await
        .map(drop)?)
}
