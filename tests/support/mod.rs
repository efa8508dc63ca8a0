//! Support for the stories: servers, waiting and registration.
//!
//! A story asks its [`World`] for what it needs, and the world starts it on first use:
//! `world.hub()`, `world.spoke()`, `world.mosquitto()`. A part that this machine does not
//! have makes the story skipped, with the reason in its line (`parts.rs`).

pub(crate) mod agent;
pub(crate) mod agent_pods;
pub(crate) mod ages;
mod api_server;
pub(crate) mod bed;
pub(crate) mod broker_hub;
pub(crate) mod browser;
mod cluster;
mod control_plane;
mod definitions;
pub(crate) mod docs;
mod driver;
mod embedded;
mod etcd;
pub(crate) mod faketime;
pub(crate) mod git;
pub(crate) mod grpc;
mod harness;
pub(crate) mod helm;
pub(crate) mod hub_store;
pub(crate) mod journal;
pub(crate) mod knobs;
pub(crate) mod kubelet;
pub(crate) mod leaks;
pub(crate) mod live;
pub(crate) mod manifests;
pub(crate) mod middleboxes;
mod mosquitto;
pub(crate) mod muster;
pub(crate) mod namespaces;
pub(crate) mod node;
mod objects;
pub(crate) mod ocm_agent;
pub(crate) mod own_process;
pub(crate) mod parts;
pub(crate) mod pod;
mod pod_logs;
pub(crate) mod pods;
mod ports;
pub(crate) mod postgres;
pub(crate) mod process;
mod prometheus;
pub(crate) mod proxy;
mod repository;
mod rest;
pub(crate) mod rights;
mod selection;
pub(crate) mod systemd;
pub(crate) mod typed;
mod waiting;
pub(crate) mod works;
mod world;

pub(crate) use api_server::RealApiServer;
pub(crate) use cluster::{Cluster, client_of, config_without_retries, kubectl_at, unique_name};
pub(crate) use control_plane::ControlPlane;
pub(crate) use definitions::{initialize_storage, install_definitions};
pub(crate) use driver::Driver;
pub(crate) use embedded::EmbeddedApiServer;
pub(crate) use harness::{Story, run, runs_all};
pub(crate) use mosquitto::{Mosquitto, MosquittoConf};
pub(crate) use ports::on_free_ports;
pub(crate) use prometheus::Prometheus;
pub(crate) use rest::{Answer, Rest, Watch};
pub(crate) use waiting::{eventually, within};
pub(crate) use world::{Backend, OwnCluster, Servers, World};
