# The developer commands. `just` lists them. The scripts that they call also run without it.

set positional-arguments
set shell := ["bash", "-euc"]

_list:
    @just --list --unsorted

# Build target/release/coracle
[group('Build')]
build *args:
    cargo build --release "$@"

# Run a temporary cluster with simulated activity
[group('Build')]
demo *args:
    cargo run -- dev --demo "$@"

# Format the Rust code
[group('Build')]
format:
    cargo fmt --all

# Regenerate golden files, reference pages and client code
[group('Build')]
regenerate *args:
    tests/regenerate "$@"

# Run the gate's Rust checks, which need neither root nor Debian
[group('Check')]
check:
    .ci/run format tidy clippy build api_compatibility fast_tests

# Check the repository's rules: dependencies, purity, file sizes, links
[group('Check')]
tidy:
    .ci/run tidy

# Lint the Rust code
[group('Check')]
clippy:
    .ci/run clippy

# Lint python, typescript, go, java or console
[group('Check')]
lint client:
    .ci/run "lint_$1"

# Compile the previous release's examples, and compare its OpenAPI document
[group('Check')]
compatibility:
    tests/api-compat/run
    tests/api-compat/openapi

# Run the gate, or these steps; --list names them
[group('Check')]
ci *steps:
    .ci/run "$@"

# Print the steps that the changes since a commit or the last release need
[group('Check')]
needed *base:
    @.ci/run --needed "$@"

# Run the fast tier
[group('Test')]
test *filter:
    cargo test --workspace --tests -- "$@"

# Run one test program at its full size, such as recipes or http
[group('Test')]
test-program name *filter:
    CORACLE_LONG=${CORACLE_LONG:-1} cargo test --workspace --test "$1" -- --include-ignored "${@:2}"

# Run the slow tier: every Rust test, with real clusters, upgrades and examples
[group('Test')]
slow *filter:
    tests/slow "$@"

# Run the simulator, for example `just sim run --for 10m`
[group('Test')]
sim *args:
    cargo sim "$@"

# Test the client libraries, adapters and console, or parts such as python
[group('Test')]
clients *parts:
    clients/check "$@"

# Run conformance scenarios against one driver (api/conformance/README.md)
[group('Test')]
conformance *args:
    api/conformance/run "$@"

# Inject faults under all clients' workloads; needs root
[group('Test')]
company *args:
    tests/company/run "$@"

# Make one node of a real cluster half fail; needs root
[group('Test')]
half-failures *args:
    tests/half_failures/run "$@"

# Fill, overload, restart and rejoin a node under a memory limit
[group('Test')]
memory *args:
    tests/memory/run "$@"

# Compare responses with etcd's, and run etcdctl and clientv3
[group('Test')]
etcd-go *args:
    tests/etcd/go/run "$@"

# Run programs written for etcd; installs Debian packages
[group('Test')]
etcd-programs *names:
    tests/etcd/programs/run "$@"

# Fuzz the HTTP API from its OpenAPI document
[group('Test')]
fuzz *args:
    tests/schemathesis/run "$@"

# Test the Debian package, the image and the manifests; needs root
[group('Test')]
packages *args:
    deploy/checks/run "$@"

# Run the benchmarks (docs/internals/benchmarking.md)
[group('Measure')]
bench *args:
    cargo run --release -p coracle-bench -- "$@"

# Measure the web console against CORACLE_BIN
[group('Measure')]
bench-console *args:
    clients/console/bench "$@"

# Measure all libraries at scale and beside a frozen node
[group('Measure')]
bench-libraries *args:
    tests/bench/libraries/run "$@"

# Measure each operation in the state machine
[group('Measure')]
cost *curves:
    cargo run --release -p coracle-recipes --example cost -- "$@"

# Count the instructions per request; needs valgrind
[group('Measure')]
instructions:
    tests/bench/instructions/run

# Run the gate and the release check; `just ci --full` adds the on-change steps
[group('Release')]
release-check:
    .ci/run --release

# Build the release artifacts
[group('Release')]
release directory *parts:
    deploy/release "$@"

# Make a release the baseline of the compatibility checks
[group('Release')]
add-release commit next_version:
    tests/releases/add "$@"

# Build the released binaries for the upgrade tests
[group('Release')]
old-binaries:
    tests/old-binary/build

# Regenerate the manual's picture of the console from CORACLE_BIN
[group('Release')]
screenshot:
    clients/console/screenshot
