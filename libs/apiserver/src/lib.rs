//! An embedded Kubernetes API server.
//!
//! Controllers, `kube` and kubectl work against it unchanged. It runs in process behind a
//! [`kube::Client`], and optionally over HTTPS. It can collect garbage and terminate namespaces;
//! `muster-simulator` adds workload controllers.
//!
//! # Layers
//!
//! Each folder uses only the folders below it.
//!
//! ```text
//! server      the public handle and its builder, the HTTPS listener, mirrors
//!   ↓
//! http        routing, discovery, OpenAPI, responses
//!   ↓
//! controllers garbage collection, namespace termination, the signer
//!   ↓
//! verbs       get, list, watch, create, update, patch, apply, delete; their shared state
//!   ↓
//! authn       the CA, tokens and their users
//!   ↓
//! authz       users, impersonation, RBAC, the admission hook
//!   ↓
//! store       revisions, watch history; the drivers for a file and for PostgreSQL
//!   ↓
//! encryption  keys; encrypted values and backups
//!   ↓
//! resources   built-in types and CRDs; their defaults, validation, patches and managed fields
//!   ↓
//! schema      structural schemas and their CEL rules
//!   ↓
//! wire        paths, query parameters, media types; JSON, YAML, protobuf and gzip
//!   ↓
//! model       JSON objects, Go types, metadata validation, selectors, budgets, errors
//! ```

#![warn(clippy::missing_errors_doc)]

mod authn;
mod authz;
mod controllers;
mod encryption;
mod http;
mod model;
mod resources;
mod schema;
mod server;
mod store;
mod verbs;
mod wire;

pub use authn::identity::{Identity, IdentityError};
pub use authn::oidc::Oidc;
pub use authn::static_tokens::{TokenFileError, parse_token_file};
pub use authz::admission::{Admission, AdmissionRequest, Denial, Forbidden, Operation};
pub use authz::audit_policy::{AuditPolicy, AuditPolicyError};
pub use authz::{Authorization, Authorize, Decision, UserInfo};
pub use controllers::GarbageCollection;
pub use encryption::{KeyError, Keyring};
pub use http::audit::AuditLog;
pub use muster_net::http::ConnectionLimits;
pub use resources::patch::detached::{PatchError, patch_object};
pub use server::api_server::{ApiServer, ApiServerBuilder};
pub use server::credentials::Revocation;
pub use server::https::{Handler, ServeError, ServeOptions, Serving};
pub use server::memory::Memory;
pub use server::mirror::{Mirror, MirrorError, RawObject};
pub use server::mirror_watch::{MirrorEvent, MirrorWatch, MirroredObject};
pub use server::setup::BuildError;
pub use server::storage::Storage;
#[cfg(any(test, feature = "simulated-disk"))]
pub use store::durable::{DiskFault, SimulatedDisk};
#[cfg(feature = "postgres")]
pub use store::postgres::{Postgres, PostgresError};
pub use store::specs::SharedSpecs;
pub use store::{Demand, OpenError, Shortage};
pub use verbs::backup::{BACKUP_PATH, Backup, BackupEntry, BackupWriter, RestoreError};
pub use verbs::sent_spec::SentSpec;
pub use verbs::stats::Stats;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
