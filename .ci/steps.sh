# shellcheck shell=bash disable=SC2034 # .ci/run reads the lists of phases.
# Defines what .ci/run checks. A step is a function `step_NAME`, which stops at its first failed command. It installs
# and builds what it needs, so that it can run alone. The README's commands run as written there.

# Each string is a phase, and lists its steps as NAME:TIMEOUT. A timeout is at least three times the step's usual time.
# A `|` divides a phase into two lanes that run at the same time, and that must not build in the same folder. A step whose
# clusters keep both cores busy, or that has tight deadlines, runs alone. One that mostly waits can run beside a compiler.
gate=(
	'format:10m tidy:5m | generated:5m runner:5m'
	'clippy:40m build:60m api_compatibility:15m |
	lint_scripts:20m lint_python:20m lint_typescript:20m lint_console:20m lint_go:30m lint_java:20m lint_etcd:30m dependencies:15m
	client_compatibility:30m openapi_compatibility:20m'
	'round_trips:10m'
	'fast_tests:20m message_matrix:20m'
)
# The budget is two hours on two cores, after the gate.
release=(
	'release_build:60m | simulation:75m'
	'company:75m half_failures:40m | old_binaries:90m crate_tests:75m advisories:15m'
	'process_tests:60m readme:20m memory_sample:20m client_python:40m client_typescript:40m client_go:40m client_java:40m client_rust:40m'
	'etcd_go:45m etcd_programs:45m | release_artifacts:45m server_packages:40m'
)
on_change=(
	'client_applications:40m client_adapters:75m celery_suites:90m celery_oldest:45m airflow:30m half_failure_sizes:60m
	tracing:15m generators:10m | injected_bugs:90m debug_simulation:120m doc_links:20m other_systems:30m'
	'debug_crashes:40m threaded_faults:45m memory:240m memory_soak:60m instructions:45m openapi_fuzzing:40m
	client_console:40m client_mutations:45m library_benchmarks:30m job_benchmarks:30m packages:60m kubernetes:150m'
)

# Each step after the gate states its inputs as git pathspecs: the files whose changes it is meant to check.
declare -A inputs
manifests='.cargo Cargo.toml Cargo.lock'
simulated="$manifests api/Cargo.toml api/src core recipes server"
# Without the manual and the console, which the program only embeds.
program="$simulated clients/cli clients/rust"
# The packages and the chart use the settings, the lifecycle and the commands. The manifest in clients/cli describes the Debian package.
deployed="$manifests .dockerignore deploy clients/cli/Cargo.toml clients/cli/src server/host server/process/src"
rust_tests='tests/Cargo.toml tests/build.rs tests/releases tests/slow tests/src tests/support'
# What the checks of all client libraries share, besides the server.
client_tests='api/openapi.json api/conformance clients/check clients/install-from-git clients/with-node'
libraries='clients/python clients/typescript clients/go clients/java clients/rust'
celery='api/conformance/runner clients/python/adapters clients/python/src clients/python/pyproject.toml'

export CARGO_TERM_COLOR=never RUST_BACKTRACE=1 CORACLE_NO_SKIPS=1
export PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
# Incremental compilation slows a first build. A working copy keeps it, or the steps would not share its build.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0

# --- The gate

step_format() {
	cargo fmt --version || rustup component add rustfmt
	cargo fmt --all --check
}

step_generated() {
	python3 -m api.codegen --check
	python3 -m api.parity
	python3 -m unittest api.parity.test_check
	python3 docs/recipes/snippets.py --check
}

# The fast tier has these tests too. They use only the standard library, so they need not wait for its build.
step_tidy() {
	CARGO_MANIFEST_DIR=$PWD/tests rustc --edition 2024 --test tests/tidy/main.rs -o target/tidy
	target/tidy
}

step_runner() { .ci/test-runner; }

step_lint_scripts() {
	install_packages shellcheck
	git grep -lE '^#!.*(bash|/sh)|^# shellcheck shell' -- ':!*.rs' ':!*.md' ':!examples' | xargs shellcheck --external-sources
	with_tool actionlint 1.7.12 actionlint
	with_tool just 1.48.1 just --summary
	with_tool kubernetes-helm 4.2 deploy/kubernetes/generate --check
	with_tool kubernetes-helm 4.2 deploy/checks/run chart
	clients/check tools
}

step_lint_python() { clients/python/lint; }
step_lint_typescript() { clients/typescript/lint; }
step_lint_console() { clients/console/lint; }
step_lint_go() { with_quick_go clients/go/lint && with_quick_go tests/bench/jobs/lint; }
step_lint_java() { clients/java/check format lint types; }
step_lint_etcd() { with_quick_go tests/etcd/go/lint && tests/etcd/programs/run lint; }
step_dependencies() { cargo_deny --deny unmatched-skip licenses bans sources; }
step_client_compatibility() { with_quick_go tests/api-compat/run python typescript go java; }
step_openapi_compatibility() { with_quick_go tests/api-compat/openapi; }

step_clippy() {
	cargo clippy --version || rustup component add clippy
	cargo clippy --workspace --all-features --locked --keep-going --all-targets -- -D warnings
	# `--all-targets` leaves out the test programs of the slow tier. Only those are checked here; the rest is up to date.
	cargo clippy --workspace --all-features --locked --keep-going --test '*' -- -D warnings
}

step_build() { readme_command 'Run the tests' --no-run --locked; }
step_api_compatibility() { tests/api-compat/run rust; }
step_round_trips() { with_quick_go clients/round-trips; }
step_fast_tests() { some_test_passes with_test_times readme_command 'Run the tests' --no-fail-fast; }

# The fast tier's build has no simulator. Selecting `coracle` too reuses the third-party libraries. `simulation` runs all cells.
step_message_matrix() {
	cargo build -p coracle -p coracle-sim --features simulation --locked --bin coracle-sim
	"${CARGO_TARGET_DIR:-target}/debug/coracle-sim" matrix --sample 80
}

# --- The release check

inputs[release_build]="$program README.md"
step_release_build() { CARGO_INSTALL_ROOT=$PWD/target/installed readme_command 'That build is unoptimized'; }

# The simulator's tests include all drills and the whole message matrix. Optimized, they share one build with the seeds.
inputs[simulation]="$simulated tests/sim"
step_simulation() {
	some_test_passes with_test_times \
		cargo test --profile sim -p coracle-sim --features simulation --locked --no-fail-fast --lib --test simulation -- --include-ignored
	cargo sim run --from 1 --runs 200
	cargo sim run --from 201 --runs 50 --twice
}

inputs[company]="$program $libraries api/conformance tests/company tests/half_failures docs/operations/reverse-proxy.md"
step_company() {
	install_packages libfaketime iproute2 nftables e2fsprogs nginx haproxy
	with_release tests/company/run
}

inputs[half_failures]="$program tests/half_failures"
step_half_failures() { run_half_failures; }

inputs[old_binaries]='tests/old-binary tests/releases'
step_old_binaries() { tests/old-binary/build; }

inputs[crate_tests]="$program $rust_tests api/tests api/openapi.json tests/bench/src tests/bench/Cargo.toml tests/fixtures examples docs/reference"
step_crate_tests() { run_slow_tests crates; }

# The advisory database is a git repository on the internet, which a build machine may not be allowed to reach.
inputs[advisories]='Cargo.lock deny.toml'
never_skipped=advisories
step_advisories() {
	install_packages curl ca-certificates
	if [ -n "${CORACLE_REQUIRE_ADVISORIES:-}" ] ||
		curl --silent --fail --head --max-time 30 --output /dev/null https://github.com/RustSec/advisory-db; then
		cargo_deny advisories
	else
		echo "NOT CHECKED: security advisories, because the RustSec database on GitHub is not reachable"
	fi
}

inputs[process_tests]="$program $rust_tests tests/it tests/fixtures tests/old-binary examples docs README.md deploy/monitoring"
step_process_tests() { run_slow_tests processes; }

# Starts the README's server, then types the README's examples against it with the same build.
inputs[readme]="$program README.md examples"
step_readme() {
	local command server code=0
	install_packages curl
	command=$(from_readme 'Run a durable server') || return
	[ ! -e coracle-data ] || { echo "./coracle-data exists, and this step needs an empty server: move it away" && return 1; }
	! curl --silent --output /dev/null localhost:7070 || { echo "error: port 7070 is in use: stop that server" && return 1; }
	cargo build --locked && cargo test --workspace --locked --test pages --no-run || return
	echo "$ $command"
	$command >"target/ci/readme-server" 2>&1 &
	server=$!
	curl --silent --fail --retry 300 --retry-delay 1 --retry-all-errors localhost:7070/readyz &&
		CORACLE_BIN=$PWD/target/debug/coracle CORACLE_PAGES_PORT=7070 some_test_passes cargo test --workspace --test pages readme ||
		code=1
	kill $server && wait $server || code=1
	[ $code -eq 0 ] || cat "target/ci/readme-server"
	rm -rf coracle-data
	return $code
}

inputs[memory_sample]="$program api/conformance/runner tests/memory"
step_memory_sample() { with_release tests/memory/run large_values locks queues; }

# The gate has run the lints.
inputs[client_python]="$program $client_tests clients/python examples/work_queue"
step_client_python() { with_release clients/check --no-lint python; }

inputs[client_typescript]="$program $client_tests clients/typescript examples/live_config"
step_client_typescript() { with_release clients/check --no-lint typescript; }

inputs[client_go]="$program $client_tests clients/go examples/web_service"
step_client_go() { with_release clients/check --no-lint go; }

inputs[client_java]="$program $client_tests clients/java examples/map_reduce"
step_client_java() { with_release clients/check --no-lint java; }

inputs[client_rust]="$program $client_tests"
step_client_rust() { with_release clients/check rust; }

inputs[etcd_go]="$program tests/etcd/go tests/etcd/moving"
step_etcd_go() { with_release tests/etcd/go/run; }

inputs[etcd_programs]="$program api/conformance/runner tests/etcd/programs tests/etcd/configuration"
step_etcd_programs() { with_release tests/etcd/programs/run; }

inputs[release_artifacts]="$program $libraries clients/server-packages deploy/release deploy/debian deploy/systemd deploy/third-party-notices"
step_release_artifacts() {
	install_packages dpkg-dev xz-utils && rm -rf target/artifacts && with_release deploy/release target/artifacts
}

inputs[server_packages]="$program clients/check clients/server-packages clients/python/src clients/typescript/src deploy/third-party-notices"
step_server_packages() { install_packages binutils && with_release clients/check server-packages; }

# --- The on-change steps

inputs[client_applications]='clients/check clients/python clients/typescript clients/java'
step_client_applications() { with_release clients/check applications; }

inputs[client_adapters]='api/openapi.json api/conformance/runner clients/check clients/with-node clients/python clients/go clients/java docs/adapters'
step_client_adapters() { with_release clients/check adapters; }

inputs[celery_suites]="$celery api/openapi.json"
step_celery_suites() { with_release with_tool redis-server 8.8.0 clients/python/adapters/run upstream; }

inputs[celery_oldest]=$celery
step_celery_oldest() { with_release clients/python/adapters/run oldest; }

inputs[airflow]=$celery
step_airflow() { with_release clients/python/adapters/run airflow; }

inputs[tracing]="$libraries clients/with-node docs/operations/tracing.md tests/tracing"
step_tracing() { with_release tests/tracing/run; }

inputs[half_failure_sizes]='Cargo.lock core/raft tests/half_failures'
step_half_failure_sizes() { run_half_failures --nodes 1 && run_half_failures --nodes 5; }

inputs[generators]='api/openapi.json clients/check clients/with-node tests/generators'
step_generators() { with_release clients/check generators; }

inputs[injected_bugs]='core recipes server/app tests/sim'
step_injected_bugs() { cargo sim mutations; }

# `simulation` runs the same tests without debug assertions.
inputs[debug_simulation]='core recipes server/app tests/sim'
step_debug_simulation() { with_test_times tests/slow --part simulator; }

# A public item may link to a private one, because most crates are read only with their private items.
inputs[doc_links]='*.rs clients/rust/README.md'
step_doc_links() {
	RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' \
		cargo doc --workspace --all-features --locked --keep-going --no-deps --document-private-items
}

inputs[other_systems]="$program .ci/other-systems"
step_other_systems() { .ci/other-systems; }

# `process_tests` runs these against the release build, which has no debug assertions.
inputs[debug_crashes]='core recipes server tests/it/faults tests/it/cluster tests/it/process tests/src'
step_debug_crashes() {
	step_build
	CORACLE_BIN=$PWD/target/debug/coracle some_test_passes \
		cargo test --workspace --locked --test slow -- faults::crash:: cluster::timeouts:: process::demo::
}

# On two cores a node has one worker thread, which hides races between threads.
inputs[threaded_faults]='core recipes server tests/it/faults tests/it/network tests/it/recipes tests/it/claims tests/src'
step_threaded_faults() {
	install_packages curl iproute2
	CORACLE_THREADS=4 tests/slow faults:: network:: recipes:: claims::
}

inputs[memory]='Cargo.lock core recipes server api/conformance/runner tests/memory'
step_memory() {
	with_release tests/memory/run
	with_release tests/memory/run --rounds 8000 locks values
	with_release tests/memory/run --limit 1024
}

inputs[memory_soak]='Cargo.lock core recipes server api/conformance/runner tests/memory'
step_memory_soak() { with_release tests/memory/run soak; }

inputs[instructions]="$simulated tests/bench/instructions tests/bench/src"
step_instructions() { install_packages valgrind && tests/bench/instructions/run; }

inputs[openapi_fuzzing]='api/openapi.json api/src server/http tests/schemathesis'
step_openapi_fuzzing() { with_release tests/schemathesis/run; }

inputs[client_console]='api/openapi.json clients/check clients/console clients/typescript server/http server/manual'
step_client_console() { install_packages chromium fonts-dejavu-core && with_release clients/check console browser; }

inputs[client_mutations]='api/conformance clients/check clients/python/src clients/python/tools'
step_client_mutations() { with_release clients/check mutations; }

# This only shows that the measurements still work. Their figures depend on the machine.
inputs[library_benchmarks]='api/conformance/runner clients/go/internal/driver tests/bench/libraries tests/company/application.py'
step_library_benchmarks() { with_release tests/bench/libraries/run --library go; }

# This too only shows that the measurements still work.
inputs[job_benchmarks]='tests/bench/jobs'
step_job_benchmarks() {
	go -C tests/bench/jobs test ./...
	with_release tests/bench/jobs/run --rounds 1 --duration 1s --rate 20 --waiting 3000
}

inputs[packages]="$deployed api/Cargo.toml core/tls/Cargo.toml clients/rust/Cargo.toml"
step_packages() {
	install_packages dpkg-dev xz-utils curl iproute2 lintian systemd binutils busybox iptables libdevmapper1.02.1 &&
		deploy/checks/run
}

inputs[kubernetes]="$deployed docs/operations/kubernetes.md"
step_kubernetes() {
	install_packages iproute2 procps openssl binutils busybox iptables bind9-dnsutils libdevmapper1.02.1 liblua5.3-0 \
		libopentracing-c-wrapper0 && with_release deploy/checks/run kubernetes
}

# --- What the steps share

run_half_failures() { install_packages iproute2 nftables e2fsprogs && with_release tests/half_failures/run "$@"; }

run_slow_tests() { # PART
	install_packages curl iproute2 btrfs-progs prometheus haproxy bind9-dnsutils dnsmasq-base nginx
	with_test_times readme_command 'Run the slow tests' --part "$1"
}

# with_tool NAME VERSION COMMAND...: runs the command with that program on PATH. A missing one comes from conda-forge.
with_tool() {
	local cache=${CORACLE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/coracle}
	local PATH=$PATH:$cache/$1-$2/bin
	command -v "${1#kubernetes-}" >/dev/null || MAMBA_ROOT_PREFIX=$cache/mamba micromamba create --yes --quiet --prefix "$cache/$1-$2" \
		--override-channels --channel conda-forge "$1=$2"
	"${@:3}"
}

# The gate compiles far more Go than it runs, so it omits inlining and debug information, and collects garbage less often.
# All its Go steps need the same flags to share compiled packages.
with_quick_go() { GOFLAGS="$(go env GOFLAGS) '-gcflags=all=-l -dwarf=false'" GOGC=400 GOMEMLIMIT=2GiB "$@"; }

cargo_deny() { with_tool cargo-deny 0.19.0 cargo deny --locked check "$@"; }

install_packages() {
	local missing=() package as_root=()
	command -v apt-get >/dev/null || { echo "note: without apt-get, these must already be installed: $*" && return; }
	for package; do
		[ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
	done
	[ ${#missing[@]} -gt 0 ] || return 0
	[ "$(id -u)" -eq 0 ] || as_root=(sudo)
	# apt-get fails if it is already running in the other lane.
	flock --close .ci "${as_root[@]}" apt-get update -qq &&
		flock --close .ci "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${missing[@]}"
}

# Prints the code block that follows the README's line starting with $1.
from_readme() {
	awk -v after="$1" 'index($0, after) == 1 { found = 1 } found && /^```/ { inside = !inside; if (!inside) exit; next } inside' README.md |
		grep . || { echo "error: the README has no command after \"$1\"" >&2 && return 1; }
}

# readme_command START ARGUMENT...: runs that code block with further arguments.
readme_command() {
	local command
	command=$(from_readme "$1") || return
	echo "$ $command ${*:2}"
	bash -c "$command ${*:2}"
}

with_release() {
	install_packages curl && cargo build --release --locked && CORACLE_BIN=$PWD/target/release/coracle "$@"
}

# Cargo succeeds if a filter matches no test.
some_test_passes() {
	"$@" 2>&1 | awk '{ print; fflush() } /^test result: ok\. [1-9]/ { found = 1 } END { if (!found) print "error: no test passed"; exit !found }'
}

with_test_times() {
	local host
	host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
	(export "CARGO_TARGET_${host}_RUNNER=$PWD/.ci/time-tests" && "$@")
}
