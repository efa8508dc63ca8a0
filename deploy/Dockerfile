# The image of muster: one static program, the CAs that it trusts, and nothing else.
#
#   docker build -f deploy/Dockerfile -t muster .
#
# Without a build stage, from a program that is built outside: deploy/static puts it, and the CAs, into a
# folder as they are to lie in the image. That folder gets the name of the build stage, and so takes its
# place: the stage is then not built, and nothing is pulled for it.
#
#   deploy/static out --release
#   buildah bud -f deploy/Dockerfile --target image --build-context build=out -t muster .
#   docker buildx build -f deploy/Dockerfile --build-context build=out -t muster .

ARG RUST=1.95

FROM rust:${RUST}-slim-bookworm AS build
# musl-gcc compiles the C and assembly parts of the TLS library for musl; the CAs are copied below.
RUN apt-get update \
 && apt-get install -y --no-install-recommends musl-tools ca-certificates \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Comma-separated Cargo features; empty for the edge agent. See docs/features.md.
ARG FEATURES=default
# Programs for musl are static. TARGET_CC is for what is compiled for the image, not for build
# scripts, which run here. The caches stay out of the image; they make the next build a short one.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    target=$(uname -m)-unknown-linux-musl \
 && rustup target add "$target" \
 && TARGET_CC=musl-gcc cargo build --release --locked --bin muster --target "$target" \
      --no-default-features --features "$FEATURES" \
 && install -m 755 "target/$target/release/muster" /muster

FROM scratch AS image
COPY --from=build /muster /muster
# Where Rust's TLS looks for the system's roots: brokers, Git servers and hubs with a public
# certificate need them.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# By number, since there is no /etc/passwd: a pod with runAsNonRoot does not take a name.
USER 65532:65532
ENTRYPOINT ["/muster"]
