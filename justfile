# Shortcuts. Every command also works without `just`.

# Run the checks that every change must pass.
check:
    .ci/run

# Run the tests. Arguments go to `cargo test`.
test *args:
    tests/run {{args}}

# Run the given repository checks, or all of them.
tidy *checks:
    cargo run --quiet --profile test -p muster-tidy -- {{checks}}

# Check spelling. Pass -w to apply the corrections.
typos *args:
    .ci/tool typos {{args}}

# Check the licenses, sources and advisories of dependencies.
deny:
    .ci/deny

# Compile with the oldest supported Rust.
msrv:
    .ci/msrv

# Lint each supported set of Cargo features.
features:
    .ci/features

# Write a test coverage report to target/coverage.
coverage *args:
    .ci/coverage {{args}}

# Build the book into target/book.
book:
    .ci/book

# Run the given benchmarks, or all of them.
bench *names:
    benches/run {{names}}

# Regenerate deploy/crds from the API types, and the reference pages from those.
crds:
    UPDATE_CRDS=1 cargo test -p muster-api --test crds
    just tidy generate

# Roll out to simulated clusters. Arguments go to `muster demo`.
demo *args:
    cargo run --release -- demo {{args}}
