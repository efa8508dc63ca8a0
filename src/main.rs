//! The muster binary. All logic is in the library, where tests can reach it.

use std::process::ExitCode;

use clap::Parser;
use muster::cli::Cli;

/// The image links with musl, whose allocator has one lock for all threads. A demo of 60 clusters
/// takes 4 s of CPU with it, 0.9 s with mimalloc and 1.1 s with glibc. mimalloc uses 12 MiB more
/// when idle.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Install the process-wide TLS provider before the first connection. Only a second call could
    // fail.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Cli::parse().run()
}
