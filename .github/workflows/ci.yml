# UNTESTED: this workflow passes actionlint, but has never run on GitHub.
#
# Runs the gate on each change, and the extended checks every night (docs/internals/testing.md).
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The steps install packages of Debian 12, which also has Python 3.11.
      image: rust:1.95-bookworm
      # The slow tier mounts file systems and creates namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility checks build the released commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Install the prerequisites
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          apt-get install -qq --no-install-recommends procps python3-venv openjdk-17-jdk-headless
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the gate
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - name: Run the gate and the extended checks
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        env:
          CORACLE_REQUIRE_ADVISORIES: 1
        run: .ci/run --full
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/ci
