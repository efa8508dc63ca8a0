# The muster image: a static binary and CA certificates.
#
#   docker build -f deploy/Dockerfile -t muster .
#
# To use a prebuilt binary, run deploy/static and pass its output directory as a build context
# named after the build stage. That stage is then skipped and no base image is pulled.
#
#   deploy/static out --profile dist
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
# Comma-separated Cargo features; `edge` for the edge agent. See docs/features.md.
ARG FEATURES=default
# musl binaries are static. TARGET_CC does not affect build scripts. The caches speed up
# rebuilds and are not part of the image.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    target=$(uname -m)-unknown-linux-musl \
 && rustup target add "$target" \
 && TARGET_CC=musl-gcc cargo build --profile dist --locked --bin muster --target "$target" \
      --no-default-features --features "$FEATURES" \
 && install -m 755 "target/$target/dist/muster" /muster

FROM scratch AS image
COPY --from=build /muster /muster
# The system roots, for brokers, Git servers and hubs with public certificates.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# Numeric, because there is no /etc/passwd and runAsNonRoot requires it.
USER 65532:65532
ENTRYPOINT ["/muster"]
