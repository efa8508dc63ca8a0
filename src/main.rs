//! The muster binary. All logic is in the library, where tests can reach it.

use std::process::ExitCode;

use muster::cli::Cli;

/// JSON trees make allocation a fifth of the API server's CPU time with glibc's allocator. That of
/// musl, which the image links with, has one lock for all threads. This one costs a few MiB.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Install the process-wide TLS provider before the first connection. Only a second call could
    // fail.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Cli::main()
}
