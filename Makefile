# Thin names for commands that can be run by hand just as well.
# CARGO_TARGET_DIR, SLUICE_CACHE (see setup.sh) and the usual cargo variables are respected.
.DEFAULT_GOAL := help
.PHONY: help setup build build-demo demo demo-up demo-down demo-cluster demo-cluster-down build-tests test test-full test-dist test-kernels test-upgrade verify docs fix generate fuzz fuzz-decoders soak bench bench-agent bench-bans bench-bgp bench-checkpoint bench-clients bench-defences bench-edits bench-import bench-latency bench-protection bench-scale bench-services static image push dist clean
.PHONY: check-release release release-arm64 test-dist-arm64 check-workflows test-conformance test-apps test-cni test-chaos test-simulation test-release
.PHONY: test-dockerfile test-fresh-system screenshot test-ipvs test-cgroup-v2 check-client test-client clients release-clients test-dist-clients

# The user's locale would change decimal marks, sort orders, character ranges and the messages of tools.
export LC_ALL := C
export PATH := $(shell packaging/toolchain.sh path)
AS_ROOT := e2e/scripts/as-root.sh
TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
DEBUG := $(TARGET_DIR)/debug
DEMO := $(TARGET_DIR)/demo
# The workspace has no examples. The flag makes cargo enable the features that the tests need, so all targets share one build.
BUILD := cargo build --workspace --examples
ARCH := $(or $(SLUICE_TARGET),$(shell uname -m)-unknown-linux-gnu)
STATIC_PROFILE := $(or $(filter dev demo,$(PROFILE)),release)
STATIC := $(TARGET_DIR)/$(ARCH)/$(STATIC_PROFILE:dev=debug)
DIST := $(TARGET_DIR)/dist
# PREBUILT=DIRECTORY makes `release`, `push`, `test-chaos` and `test-dist` take the three programs from there, and compile nothing.
PROGRAMS := $(or $(PREBUILT),$(STATIC))
# CLIENTS has no default, because it also holds the arguments of `bench-clients`.
PLATFORMS := $(or $(CLIENTS),darwin-arm64 darwin-amd64 windows-amd64)
CLIENT_BUILD := --package kubectl-sluice --no-default-features
TOOLS := $(or $(SLUICE_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/sluice)/tools
PYTHON := $(TOOLS)/python/bin/python
# `make test-release` replaces these two, so that it runs no test twice.
NEXTEST := e2e/scripts/run-tests.sh
TEST_DOCKERFILE := packaging/tests/dockerfile.sh $(DEBUG)
# For suites whose tests own the machine in turn.
ALONE := --test-threads=1 --nocapture
# The previous release, 0.8.0. Its chart and stores are in e2e/fixtures.
FORMER ?= d62c15f4
WITH_FORMER = former=$$(e2e/scripts/former.sh $(FORMER) $(1)) && SLUICE_FORMER=$$former

help: ## this list
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 26

setup: ## install what building, testing and verifying need
	./setup.sh

build: ## build every program (debug)
	./setup.sh build
	$(BUILD) --bins

build-demo:
	./setup.sh build
	cargo build --locked --profile demo --no-default-features --features kubectl-sluice/full \
	  $(addprefix --package ,sluice-operator sluice-agent kubectl-sluice sluice-e2e) \
	  --bin sluice-operator --bin sluice-agent --bin kubectl-sluice --bin demo

demo: build-demo ## show DDoS protection, a filter and a load balancer on three nodes in network namespaces, then clean up
	./setup.sh demo
	$(AS_ROOT) $(DEMO)/demo

demo-up: build-demo ## start the demo's nodes and leave them running
	./setup.sh demo
	$(AS_ROOT) $(DEMO)/demo up

demo-down: $(if $(wildcard $(DEMO)/demo),,build-demo) ## remove the demo's nodes
	$(AS_ROOT) $(DEMO)/demo down

demo-cluster: build-demo ## start a Kubernetes cluster in namespaces, with Sluice, a Service and a client, and leave it running
	./setup.sh cluster
	CLUSTER=sluice-demo e2e/cluster/demo/up.sh $(DEMO)

demo-cluster-down: ## remove that cluster
	CLUSTER=sluice-demo $(AS_ROOT) e2e/cluster/down.sh

build-tests: ## build every program and test
	./setup.sh test
	$(BUILD) --bins --tests
	@# Pending writes of the build would delay every store that syncs to disk.
	sync

test: build-tests ## unit, property and differential tests, the real kernel, an API server, one Helm install (TESTS=filter)
	$(NEXTEST) --workspace $(TESTS)

test-full: build-tests ## also the long fault, upgrade and simulation suites, and a build of the Dockerfile
	./setup.sh images browser bench ingress gitops
	$(NEXTEST) --workspace --profile full $(TESTS)
	$(if $(TESTS),,cargo test --workspace --doc)
	$(if $(TESTS),,$(TEST_DOCKERFILE))

test-release: ## every release suite whose inputs have changed since its last pass (SUITES='cni full', SUITES=--status)
	@$(if $(filter -%,$(SUITES)),,.ci/in-copy) e2e/scripts/test-release.py $(SUITES)

test-dist: release ## install the release's tarball, .deb and manifest, and `cargo install --git`, and drop packets with each
	./setup.sh test kernels images packages push
	packaging/tests/archives.sh $(DIST)
	packaging/tests/images.sh $(DIST)
	packaging/tests/deb.sh $(DIST)/sluice_*.deb
	packaging/tests/dockerfile.sh $(PROGRAMS)
	packaging/tests/push.sh $(PROGRAMS)
	packaging/tests/publish.sh $(DIST)
	packaging/tests/kubernetes.sh $(DIST)
	packaging/tests/systemd.sh $(DIST)/sluice_*.deb
	$(if $(PREBUILT),@echo "skipped with PREBUILT: cargo install",packaging/tests/cargo-install.sh $(TARGET_DIR))

test-dist-arm64: release-arm64 ## check the arm64 files, and let their agent filter packets in a qemu guest
	./setup.sh cluster kernels packages push
	packaging/tests/archives.sh $(DIST)-arm64
	packaging/tests/images.sh $(DIST)-arm64
	packaging/tests/publish.sh $(DIST)-arm64
	e2e/kernels/arm64.sh $(or $(PREBUILT),$(subst $(ARCH),aarch64-unknown-linux-gnu,$(STATIC)))

test-dockerfile: ## compile the images of the last commit with buildah, and stop a flood with them (PROFILE=demo is quicker)
	./setup.sh cluster images packages push arm64
	packaging/tests/compiled-images.sh $(TARGET_DIR)/dockerfile amd64 arm64
	packaging/tests/oci-install.sh $(TARGET_DIR)/dockerfile/amd64

test-fresh-system: ## run the README's commands on the last commit, as an ordinary user of a minimal Debian 13
	./setup.sh images
	packaging/tests/fresh-system.sh

test-kernels: ## programs, NIC drivers and examples under Debian's 6.1 and 6.12 in qemu (KERNELS=6.1, TESTS=filter)
	./setup.sh kernels
	e2e/kernels/run.sh $(TESTS)

test-ipvs: build-tests ## a Service beside kube-proxy's IPVS mode, in qemu
	./setup.sh cluster kernels
	e2e/kernels/ipvs.sh $(DEBUG)

test-cgroup-v2: ## start a node and a pod in qemu, with Debian 12's kernel, systemd and cgroup v2
	./setup.sh cluster kernels packages
	e2e/kernels/cluster.sh

test-upgrade: build-tests ## upgrade from the programs of the previous release and roll back, under traffic (needs the git history)
	$(WITH_FORMER) $(NEXTEST) --workspace --profile upgrade $(TESTS)

test-apps: build-tests ## real servers and clients during floods, with the mode Observe as the control (TESTS=filter)
	./setup.sh apps
	$(NEXTEST) --workspace --profile apps $(TESTS)

test-cni: build-tests ## filters, Services and protection on real Cilium and on a network like Flannel's (TESTS=filter)
	./setup.sh cni
	$(NEXTEST) --workspace --profile cni $(TESTS)

test-chaos: build-tests $(if $(PREBUILT),,static) ## random histories of overlapping events under traffic (SEEDS=1-30 EVENTS=15 NODES=5 DELAY=80 CNI=cilium ONLY=2,5 SHRINK=0)
	$(if $(filter cilium,$(CNI)),./setup.sh cni)
	$(if $(filter cilium,$(CNI)),,$(WITH_FORMER)) $(foreach name,SEEDS EVENTS NODES DELAY CNI ONLY SHRINK,SLUICE_CHAOS_$(name)='$($(name))') \
	  SLUICE_CHAOS_PROGRAMS=$(abspath $(PROGRAMS)) cargo test --workspace --test e2e -- chaos::random_histories --ignored $(ALONE)

test-simulation: ## check the load balancer's ceilings on 10,000 histories, without a kernel (SIMULATION='--count 1000' draws others)
	./setup.sh build
	cargo run -q --profile simulation -p sluice-simulation -- $(SIMULATION)

test-conformance: build-tests ## run Kubernetes' own LoadBalancers tests (TESTS=regex, CONFORMANCE='--dual-stack --proxy-mode nftables')
	./setup.sh conformance $(if $(findstring cilium,$(CONFORMANCE)),cni)
	e2e/cluster/conformance/run.py $(DEBUG) --focus '$(TESTS)' $(CONFORMANCE)

verify: ## check formatting, lints, layers, licences, advisories, generated files, links, the README's figures and rustdoc
	./setup.sh build verify
	cargo fmt --all --check
	e2e/scripts/lint-scripts.sh
	e2e/scripts/check-layers.py
	e2e/scripts/check-statements.py
	e2e/scripts/check-releases.py
	cargo clippy --workspace --all-targets -- -D warnings
	cargo deny --log-level error check licenses bans sources
	cargo update --quiet --manifest-path fuzz/Cargo.toml --workspace --locked
	e2e/scripts/advisories.sh
	e2e/scripts/generated.sh
	e2e/scripts/check-links.py
	e2e/scripts/check-figures.py
	RUSTDOC=$(abspath e2e/scripts/rustdoc-check.sh) RUSTDOCFLAGS="--deny warnings" cargo doc --workspace --no-deps

docs: ## build the manual as a searchable site in TARGET/site, and check its links
	./setup.sh docs
	e2e/scripts/build-site.py $(TARGET_DIR)/site

screenshot: build-demo ## retake the README's screenshot of the live page
	./setup.sh cluster browser
	e2e/scripts/screenshot.sh $(DEMO) docs/live-view.png

fix: ## apply the automatic formatting and clippy fixes
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

generate: ## regenerate the CRDs and their reference page
	./setup.sh generate
	$(BUILD) --quiet --bin crdgen
	$(DEBUG)/crdgen
	$(PYTHON) e2e/scripts/crd-reference.py crds/generated docs/reference/crds.md

fuzz: build ## random packets through kernel and interpreter until they disagree (PACKETS=10000000)
	./setup.sh demo
	$(DEBUG)/fuzz --number $(or $(PACKETS),10000000)

fuzz-decoders: ## fuzz every decoder of network input with libFuzzer (SECONDS=60 for each)
	./setup.sh build fuzz
	fuzz/run.sh $(or $(SECONDS),60)

soak: build-tests ## run the longest tests, within an hour (SOAK='replicas decoders' SEEDS=1000; see docs/development/test-suites.md)
	e2e/scripts/soak.sh $(SOAK)

bench-agent: ## measure an idle agent and its time to arm a rule, and update the docs (AGENT=--json)
	./setup.sh bench
	cargo build --release
	cargo run -q --release --bin bench -- agent $(or $(AGENT),--write docs/performance/agent.md)

bench-bans: ## measure blocking 10,000 addresses, and one more on a full list, and update the docs (BANS=--json)
	./setup.sh bench
	cargo build --release
	cargo run -q --release --bin bench -- bans $(or $(BANS),--write docs/design/bans.md)

bench-bgp: ## measure announcing 2,000 VIPs to BIRD, and update the docs (BGP=--json)
	./setup.sh bench
	cargo build --release
	cargo run -q --release --bin bench -- bgp $(or $(BGP),--write docs/design/bgp.md)

bench-clients: ## measure which clients get in at millions of packets per second, and update the docs (CLIENTS=--json)
	./setup.sh bench
	cargo build --release
	ulimit -n 20000 && cargo run -q --release --bin bench -- clients $(or $(CLIENTS),--write docs/performance)

bench-defences: ## measure the cost of a lasting flood beside the kernel's SYN proxy, and update the docs (DEFENCES=--json)
	./setup.sh bench synproxy
	cargo build --release
	cargo run -q --release --bin bench -- defences $(or $(DEFENCES),--write docs/performance/benchmarks.md)

bench-edits: ## measure starts, edits and commands at three sizes beside `nft -f`, and update the docs (EDITS='--only blocks')
	./setup.sh bench
	cargo build --release
	e2e/bench/edits/measure.py $(TARGET_DIR)/release $(or $(EDITS),--write docs/performance/edits.md)

bench-protection: ## measure how soon floods are dropped, and the detector, and update the docs (PROTECTION=--json)
	./setup.sh bench
	cargo build --release
	ulimit -n 20000 && cargo run -q --release --bin bench -- protection $(or $(PROTECTION),--write docs/performance)

bench: $(if $(BENCH),,bench-agent bench-bans bench-bgp bench-clients bench-defences bench-edits bench-latency bench-protection bench-scale) ## also measure per-packet cost and update latency, and update the docs (BENCH='-o json' compares with the previous release instead)
	./setup.sh bench
	cargo build --release
	$(if $(BENCH),$(call WITH_FORMER,bench)) cargo run -q --release --bin bench -- packets $(or $(BENCH),--write docs/performance)

bench-latency: ## draw latency against offered load under a flood, and update the docs (LATENCY='--policy FILE' writes latency.svg instead)
	./setup.sh bench
	cargo build --release
	cargo run -q --release --bin bench -- latency $(or $(LATENCY),--write docs/performance)

bench-scale: ## measure the operator with 5,000 agents, and update the docs (SCALE='--agents 500 --json' for a smaller run)
	./setup.sh build
	cargo build --release
	# Agents keep their memory, as each would on a machine of its own; the operator's process is not told.
	ulimit -n 20000 && _RJEM_MALLOC_CONF=dirty_decay_ms:10000 cargo run -q --release --bin bench -- scale $(or $(SCALE),--write docs/performance)

bench-services: ## measure 2,000 Services against a real API server, and print JSON (SERVICES='--services 500' for a smaller run)
	./setup.sh test
	cargo build --release
	e2e/scripts/bench-services.py $(TARGET_DIR)/release $(SERVICES)

bench-checkpoint: ## measure the checkpoint and a restart with 100 nodes and 500 Services, and print JSON
	./setup.sh test
	cargo build --release
	cargo test --release --test e2e -- checkpoint::scale:: --ignored $(ALONE)

bench-import: ## measure how the time of the MetalLB import grows with its input, and print JSON
	./setup.sh build
	cargo build --release
	e2e/scripts/bench-import.py $(TARGET_DIR)/release

static: ## build the operator, agent and CLI as static release programs, with their licence notices
	$(if $(filter command,$(origin PROFILE)),$(if $(filter-out release dev demo,$(PROFILE)),$(error PROFILE=$(PROFILE): use release, demo or dev)))
	./setup.sh build
	e2e/scripts/system-tools.sh static-libc
	RUSTFLAGS="-C target-feature=+crt-static" CARGO_PROFILE_RELEASE_DEBUG=false \
		cargo build --locked --profile $(STATIC_PROFILE) --target $(ARCH) --bin sluice-operator --bin sluice-agent --bin kubectl-sluice
	packaging/notices.py $(STATIC)/NOTICES.txt
ifdef STRIP_TO
	install -D --strip -t $(STRIP_TO) $(addprefix $(STATIC)/,sluice-operator sluice-agent kubectl-sluice)
	cp $(STATIC)/NOTICES.txt $(STRIP_TO)
endif

image: static ## build the operator, agent and CLI images in TARGET/images, without a container engine
	e2e/cluster/images.py $(STATIC) $(TARGET_DIR)/images

push: ## build the images and push them (REGISTRY=registry.example.com/sluice, ARCHITECTURES=amd64,arm64, TAG=, ENGINE=, BUILD_FLAGS=)
	packaging/push.sh

dist: static ## build a tarball, a .deb, the packaged chart and a krew manifest in TARGET/dist (DIST_URL=download address)
	./setup.sh dist
	packaging/dist.sh $(STATIC) $(DIST)

check-release: ## check that the chart, the changelog, the manual and its figures have the same version (RELEASE_TAG=vX.Y.Z also checks the tag)
	packaging/check-release.sh

release: check-release $(if $(PREBUILT),,static) ## build the packages, images, chart, kubectl manifest, SBOM and checksums in TARGET/dist (REGISTRY=image registry)
	./setup.sh release
	packaging/release.sh $(PROGRAMS) $(DIST)

release-arm64: ## cross-compile the same for arm64, in TARGET/dist-arm64
	./setup.sh build release arm64
	packaging/cross/env.sh arm64 $(MAKE) release DIST=$(DIST)-arm64

check-client: ## lint the plugin's client build, which has no daemons and no eBPF program
	./setup.sh build
	cargo clippy $(CLIENT_BUILD) -- -D warnings

test-client: build ## compare the client build for Linux with the full build, and operate a node with it
	./setup.sh demo packages
	cargo build $(CLIENT_BUILD) --target-dir $(TARGET_DIR)/client
	packaging/tests/client.sh $(DEBUG)/kubectl-sluice $(TARGET_DIR)/client/debug/kubectl-sluice

clients: ## cross-compile the plugin for macOS and Windows, in TARGET/clients (CLIENTS=darwin-arm64, PROFILE=dev)
	./setup.sh clients
	for platform in $(PLATFORMS); do packaging/client/build.sh $$platform $(TARGET_DIR)/clients/$$platform || exit; done

release-clients: release clients ## build the release, and add those plugins to TARGET/dist and to its krew manifest
	packaging/client/package.sh $(DIST) $(addprefix $(TARGET_DIR)/clients/,$(PLATFORMS))

test-dist-clients: release-clients ## check the files for macOS and Windows, and run the Windows plugin under Wine
	./setup.sh packages wine
	packaging/tests/client-archives.sh $(DIST)

check-workflows: ## check the GitHub workflows with actionlint
	./setup.sh workflows
	$(TOOLS)/actionlint/bin/actionlint

clean: ## remove what was built; the cache outside the tree stays
	cargo clean
