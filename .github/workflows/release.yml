# UNTESTED: this workflow passes actionlint, but has never run. Neither have the ARM64 and macOS builds that it makes.
#
# Builds the release artifacts with deploy/release on each platform. A tag `vVERSION` also creates a draft release with them.
# Nothing is published to a package registry.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  server:
    strategy:
      fail-fast: false
      matrix:
        # A Linux binary needs at most the glibc version of the system that built it, so these are old images.
        runner: [ubuntu-22.04, ubuntu-22.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component llvm-tools
          rustup default "$version"
      - name: Install sha256sum
        if: runner.os == 'macOS'
        run: command -v sha256sum || brew install coreutils
      - name: Build the binary and its packages
        run: deploy/release target/artifacts archive wheel npm
      - name: Build the Debian package and test the server packages
        if: runner.os == 'Linux'
        env:
          CORACLE_BIN: target/dist/coracle
        run: |
          deploy/release target/artifacts debian
          clients/server-packages/check
      - name: Build the container image, for `docker load`
        if: runner.os == 'Linux'
        run: |
          version=$(sed -n 's/^appVersion: //p' deploy/helm/Chart.yaml)
          docker build -f deploy/container/Dockerfile --build-arg "CORACLE_COMMIT=$GITHUB_SHA" -t "coracle:$version" .
          docker save "coracle:$version" | gzip >"target/artifacts/coracle-image-$version-$(uname -m).tar.gz"
      - name: Start a node from the wheel
        run: |
          pip install --no-index target/artifacts/*.whl
          python - <<'END'
          import json, subprocess
          with subprocess.Popen(["coracle", "dev", "--fixture"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
              url = json.loads(node.stdout.readline())["url"]
              subprocess.run(["coracle", "--url", url, "kv", "put", "color", "blue"], check=True)
          END
      - uses: actions/upload-artifact@v4
        with:
          name: server-${{ matrix.runner }}
          path: |
            target/artifacts/*
            !target/artifacts/SHA256SUMS
          if-no-files-found: error

  collect:
    needs: server
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/download-artifact@v5
        with:
          pattern: server-*
          merge-multiple: true
          path: target/artifacts
      - name: Build the Helm chart, the npm launcher, the client libraries and the checksums
        run: |
          tar -xzf target/artifacts/coracle-*-linux-x86_64.tar.gz --strip-components 1 -C "$RUNNER_TEMP"
          export CORACLE_BIN=$RUNNER_TEMP/coracle CORACLE_NOTICES=$RUNNER_TEMP/THIRD-PARTY-NOTICES
          helm package deploy/helm --destination target/artifacts
          deploy/release target/artifacts launcher python typescript go java
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: collect
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          [ -e "coracle-server-${GITHUB_REF_NAME#v}.tgz" ] ||
            { echo "error: the tag $GITHUB_REF_NAME does not match the version in Cargo.toml" && exit 1; }
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Coracle ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md." ./*
