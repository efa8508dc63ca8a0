//! An embedded Kubernetes API server.
//!
//! The server speaks the Kubernetes API well enough that controllers, `kube` and kubectl do not
//! notice a difference for what it serves; it runs in process behind a [`kube::Client`], without
//! a socket, and over HTTPS when asked.

mod authz;
mod http;
mod model;
mod resources;
mod schema;
mod server;
mod store;
mod verbs;
mod wire;

pub use authz::admission::{Admission, AdmissionRequest, Operation};
pub use authz::{Authorization, Authorize, Decision, UserInfo};
pub use server::api_server::{ApiServer, ApiServerBuilder, BuildError, Storage};
pub use server::connections::{ConnectionCounts, ConnectionLimits, Connections, Visitor};
pub use server::https::{ServeError, ServeOptions, Serving};
pub use server::mirror::{Mirror, MirrorError};
pub use server::tls::IdentityError;
pub use store::durable::OpenError;
pub use verbs::stats::Stats;
pub use verbs::table::age;
