# See docs/releasing.md. The jobs that build or publish a release use no caches.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/release-notes "$GITHUB_REF_NAME"

  ci:
    needs: verify
    uses: ./.github/workflows/ci.yml

  build:
    needs: verify
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo apt-get update && sudo apt-get install -y musl-tools
      - run: rustup toolchain install --no-self-update
      - run: deploy/static out --profile dist
      - run: out/muster demo --once
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: deploy/package . out
      - run: .ci/sbom "muster-$GITHUB_REF_NAME-linux-$(uname -m).cdx.json"
      - uses: actions/upload-artifact@v4
        with:
          name: binary-${{ matrix.runner }}
          path: |
            muster-*.tar.gz
            muster-*.deb
            muster-*.oci.tar
            muster-*.cdx.json

  reproducible:
    needs: verify
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo apt-get update && sudo apt-get install -y musl-tools
      - run: rustup toolchain install --no-self-update
      - run: .ci/reproducible

  github:
    needs: [ci, build, reproducible]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: binary-*
          merge-multiple: true
          path: dist
      - run: helm package deploy/charts/muster --destination dist
      - run: sha256sum muster-* >SHA256SUMS
        working-directory: dist
      - name: Sign the files with Sigstore
        uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          .ci/release-notes "$GITHUB_REF_NAME" >notes.md
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag \
            --notes-file notes.md --prerelease="$PRERELEASE"
