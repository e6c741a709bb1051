# UNTESTED: this workflow passes actionlint, but has never run on GitHub.
#
# Runs the gate on each change. Every night, it runs the release check, and each on-change step whose inputs have changed since
# the last release (docs/internals/testing.md).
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
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      runs: ${{ steps.plan.outputs.runs }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: List the arguments of each run of .ci/run
        id: plan
        run: |
          runs=('')
          if [[ $GITHUB_EVENT_NAME == schedule || $GITHUB_EVENT_NAME == workflow_dispatch ]]; then
            runs=(--release)
            on_change=$(.ci/run --list | sed -n '/^on change:/,$p')
            needed=$(.ci/run --needed)
            for step in $needed; do
              if [[ $on_change == *[[:space:]]$step:* ]]; then runs+=("release_build $step"); fi
            done
          fi
          echo "runs=$(printf '%s\n' "${runs[@]}" | jq --raw-input . | jq --slurp --compact-output .)" >>"$GITHUB_OUTPUT"

  check:
    needs: plan
    name: .ci/run ${{ matrix.arguments }}
    strategy:
      fail-fast: false
      matrix:
        arguments: ${{ fromJSON(needs.plan.outputs.runs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The steps install packages of Debian 12.
      image: rust:1.100-bookworm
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
          apt-get install -qq --no-install-recommends procps
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The builds of setup-python are for Ubuntu, and Debian's Python is too old.
      - name: Install Python
        run: |
          micromamba create --yes --prefix /opt/python --override-channels --channel conda-forge python=3.15
          micromamba create --yes --prefix /opt/airflow-python --override-channels --channel conda-forge python=3.14
          ln -s /opt/airflow-python/bin/python3.14 /usr/local/bin
          echo /opt/python/bin >>"$GITHUB_PATH"
      - name: Run the checks
        env:
          CORACLE_REQUIRE_ADVISORIES: 1
        run: .ci/run ${{ matrix.arguments }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/ci
