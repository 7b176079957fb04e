# Users need `make run`, `make demo` and `make test`. The other targets are for development.

CARGO ?= cargo
# Cargo.toml describes the profiles: quick, release and dist. Only the command line selects one, because other programs
# use an environment variable with this name.
PROFILE = release
# PGO=1 adds profile-guided optimisation, for which the program is built twice.
PGO =
WITH_PGO = $(if $(filter-out 0,$(PGO)),.ci/with-pgo $(PROFILE))
BIN = target/$(PROFILE)/millrace
PREFIX ?= /usr/local
INSTALLED = $(DESTDIR)$(PREFIX)
KAFKA_TOOLS := topics console-producer console-consumer consumer-groups configs get-offsets delete-records \
	broker-api-versions producer-perf-test consumer-perf-test reassign-partitions leader-election metadata-quorum cluster features acls transactions \
	share-groups console-share-consumer log-dirs
TOOL_LINKS := $(KAFKA_TOOLS:%=bin/kafka-%) $(KAFKA_TOOLS:%=bin/kafka-%.sh)
COMPLETIONS := bash-completion/completions/millrace fish/vendor_completions.d/millrace.fish zsh/site-functions/_millrace

.DEFAULT_GOAL := help
.PHONY: help help-all run demo demo-down image broker build install uninstall archive wheel manual test test-all test-ci test-rest test-long test-rust test-clients test-frameworks test-migration test-kube test-container test-kind test-install simulate soak soak-hour life fuzz verify lint fix bench bench-kube setup

list-targets = awk -F':.*\#\# ' '/^($(1)):.*\#\# /{printf "  make %-$(2)s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
help:
	@$(call list-targets,run|demo|demo-down|build|install|test|verify|fix|bench|help-all,10)

run: PROFILE = quick
run: ## build and start a broker on 127.0.0.1:9092, HTTP API on 8081, data in ./millrace-data
	@test -x $(BIN) || echo "The first build takes several minutes."
	@$(MAKE) --no-print-directory broker PROFILE=$(PROFILE)
	@echo 'The program is $(CURDIR)/$(BIN). In another terminal: export PATH="$(CURDIR)/target/$(PROFILE):$$PATH"'
	exec $(BIN) serve --local-api

# charts/demo/README.md describes the variables.
demo-flag = $(if $(DEMO_$(1)),--$(2)='$(DEMO_$(1))')
DEMO_CLUSTER_FLAGS = $(call demo-flag,CONTEXT,context) $(call demo-flag,STATE,state)
demo: ## start three brokers with clients, Prometheus and Grafana on a new Kubernetes cluster
	@charts/demo/demo up $(DEMO_CLUSTER_FLAGS) $(call demo-flag,PORT,port) $(call demo-flag,IMAGE,image) $(call demo-flag,ARCHIVE,archive) \
		$(call demo-flag,PROMETHEUS_IMAGE,prometheus-image) $(call demo-flag,GRAFANA_IMAGE,grafana-image) $(call demo-flag,NODE_IMAGE,node-image)

demo-down: ## remove the demo
	@charts/demo/demo down $(DEMO_CLUSTER_FLAGS)

# Both targets name both packages, so that the dependencies have the same features and are compiled once.
CARGO_BUILD = $(WITH_PGO) .ci/with-huge-pages $(CARGO) build --profile $(PROFILE) --locked --package millrace --package millrace-operator
broker: ## build target/release/millrace (PROFILE=quick builds sooner, PROFILE=dist PGO=1 is the published build)
	@.ci/dependencies restore
	$(CARGO_BUILD) --bin millrace
	@.ci/dependencies save

build: ## build target/release/millrace and millrace-operator
	@.ci/dependencies restore
	$(CARGO_BUILD)
	@.ci/dependencies save

# It does not build, because root usually has no Rust. `millrace apply` runs millrace-operator.
install: ## install both programs, Kafka's tool names and shell completions (PREFIX=/usr/local)
	@test -x $(BIN) || { echo "$(BIN) does not exist; run make build PROFILE=$(PROFILE) first" >&2; exit 1; }
	@test -x $(BIN)-operator || echo "warning: millrace apply will not work without $(BIN)-operator; run make build PROFILE=$(PROFILE) first" >&2
	install -d "$(INSTALLED)/bin" $(foreach file,$(COMPLETIONS),"$(INSTALLED)/share/$(dir $(file))")
	install $(wildcard $(BIN) $(BIN)-operator) "$(INSTALLED)/bin"
	@for link in $(TOOL_LINKS); do ln -sfn millrace "$(INSTALLED)/$$link" || exit; done
	$(BIN) completions bash >"$(INSTALLED)/share/$(word 1,$(COMPLETIONS))"
	$(BIN) completions fish >"$(INSTALLED)/share/$(word 2,$(COMPLETIONS))"
	{ $(BIN) completions zsh; echo _clap_dynamic_completer_millrace; } >"$(INSTALLED)/share/$(word 3,$(COMPLETIONS))"

uninstall: ## remove what `make install` has installed
	cd "$(INSTALLED)" && rm -f bin/millrace bin/millrace-operator $(TOOL_LINKS) $(COMPLETIONS:%=share/%)

# The name has no version, so that releases/latest/download/NAME always works.
DIST ?= target/dist
archive: ## pack what `make install` installs as a release archive in target/dist
	rm -rf "$(DIST)/packed"
	$(MAKE) --no-print-directory install DESTDIR= PREFIX="$(DIST)/packed/millrace"
	cp LICENSE "$(DIST)/packed/millrace"
	cd "$(DIST)" && tar czf "millrace-$$(uname -s | tr A-Z a-z)-$$(uname -m).tar.gz" -C packed millrace && rm -r packed

wheel: ## build the Python package with the broker and fixtures for pytest in target/wheels
	.ci/wheel $(PROFILE)

image: ## build the container image target/image/millrace.tar with Debian's tools, without Docker
	@.ci/image --check
	@$(MAKE) --no-print-directory build PROFILE=$(PROFILE) PGO=$(PGO)
	.ci/image --release "$${MILLRACE_IMAGE_BINARIES:-target/$(PROFILE)}"

manual: ## build the manual as a site with search in target/manual
	.ci/manual

setup: ## install the tools for the tests (Debian packages as root)
	tests/setup

# tests/README.md describes the tiers. The configurations of nextest and pytest select their tests.
TOOLS = $(CURDIR)/target/tests-cache
# Tests wait for a part of their time.
TEST_THREADS = $$(($$(getconf _NPROCESSORS_ONLN) + 1))
NEXTEST = PATH="$(TOOLS)/bin:$$PATH" .ci/with-huge-pages $(CARGO) nextest run --locked --workspace --test-threads $(TEST_THREADS)
PYTEST = "$(TOOLS)/venvs/harness/bin/python" -m pytest
KUBE = tests/kube/suite
# Only local clusters can run side by side.
KUBE_WORKERS = $$(if [ "$$(tests/kube/cluster kind)" = node ]; then echo 3; else echo 0; fi)
QUICK_TARGETS = --exclude millrace-tests --tests
LEFT_OUT = $(CURDIR)/target/tests-output/left-out

AREA =
LONG =
test: ## run the quick tests, or those of an area: AREA=backup, rust, clients or kube
	$(if $(LONG),$(if $(AREA),,$(error LONG needs an AREA; make test-long runs all long tests)))
	@.ci/dependencies restore
	@$(MAKE) --no-print-directory $(if $(AREA),test-area,test-quick)
	@.ci/dependencies save

.PHONY: test-quick test-area
test-quick: export MILLRACE_PROFILE =
test-quick:
	tests/setup --quick >/dev/null & .ci/with-huge-pages $(CARGO) test --locked --workspace $(QUICK_TARGETS) --no-run && wait $$!
	if PATH="$(TOOLS)/bin:$$PATH" command -v cargo-nextest; then $(NEXTEST) $(QUICK_TARGETS) --profile quick; \
	else echo "nextest is missing, so only the unit tests can run" >&2; [ -z "$$CI" ] && \
		$(CARGO) test --locked --workspace --lib -- --skip long:: --skip simulation:: --skip those_of_kafka --skip seaweedfs; fi
	$(PYTEST) -n 6 --junitxml=target/pytest/tutorial.xml tests/python/worked_example/test_tutorial.py

# nextest exits with 4 and pytest with 5 if no test matches. A word must match in one of them.
with-long = $(if $(filter-out 0,$(LONG)),$(1))
AREA_NEXTEST = $(NEXTEST) $(call with-long,--profile all)
AREA_PYTEST = $(PYTEST) $(call with-long,-m '')
test-area: setup
	@case '$(AREA)' in \
	rust) $(AREA_NEXTEST) ;; \
	clients) $(AREA_PYTEST) -n 3 ;; \
	kube) $(AREA_PYTEST) $(KUBE) -n $(KUBE_WORKERS) ;; \
	kube/*) $(AREA_PYTEST) $(KUBE) -k '$(AREA:kube/%=%)' ;; \
	*) $(AREA_NEXTEST) -E 'test(~$(AREA)) or binary_id(/$(subst :,:+,$(AREA))|^millrace-test-features$$/)'; rust=$$?; \
		$(AREA_PYTEST) -n 3 -k '$(AREA)'; \
		case $$rust,$$? in 0,0 | 0,5 | 4,0) ;; 4,5) echo 'no test matches $(AREA); LONG=1 adds the long tests'; false ;; *) false ;; esac ;; \
	esac

# The parts of the later tiers. Each runs alone, because a build or a second suite would starve its clusters.
.NOTPARALLEL:
part-%: export MILLRACE_LEFT_OUT = $(LEFT_OUT)
part-%: export CI ?= true
part-doctests:
	$(CARGO) test --locked --workspace --no-fail-fast --doc
part-rust-ci:
	$(NEXTEST) --profile ci
part-rust:
	$(NEXTEST) --profile all -E 'not test(long::)'
part-rust-long:
	$(NEXTEST) --profile all -E 'test(long::)'
part-clients-ci:
	$(PYTEST) -n 4 -m ci --junitxml=target/pytest/clients.xml
part-clients:
	rm -rf target/tests-output/millrace
	$(PYTEST) -n 3
	tests/bin/client-matrix | tests/bin/generated-part broker/docs/clients.md client-matrix --check
part-clients-long:
	$(PYTEST) -n 3 -m long
part-kube-ci:
	$(PYTEST) $(KUBE) -m ci --junitxml=target/pytest/kube.xml
part-kube:
	$(PYTEST) $(KUBE) -n $(KUBE_WORKERS)
part-kube-long:
	$(PYTEST) $(KUBE) -n $(KUBE_WORKERS) -m 'long and not alone'
part-kube-alone:
	$(PYTEST) $(KUBE) -m alone
# The Kubernetes tests have packed the image, and need the same privileges.
part-container part-container-ci:
	if [ "$$(id -u)" = 0 ] && [ ! -e "$(LEFT_OUT)/kubernetes" ]; then MILLRACE_BIN=$$(tests/bin/programs) tests/container/run $(if $(filter %-ci,$@),--short); \
	else mkdir -p "$(LEFT_OUT)" && echo "needs root, and the image of the Kubernetes tests" >"$(LEFT_OUT)/container"; fi

# A file for each part that has passed on this commit. Uncommitted changes start from the beginning.
PASSED = target/tests-passed/$(shell [ -z "$$(git status --porcelain)" ] && git rev-parse HEAD || echo uncommitted)
target/tests-passed/%:
	@$(MAKE) --no-print-directory part-$(@F)
	@case $(@F) in kube* | container) [ ! -e "$(LEFT_OUT)/kubernetes" ] || exit 0 ;; esac; mkdir -p $(@D) && touch $@

run-parts = $(MAKE) --no-print-directory --keep-going $(1); status=$$?; \
	grep -rs '' "$(LEFT_OUT)" | sed 's|.*/left-out/|left out: |'; exit $$status
test-all test-long test-rust test-clients test-kube test-frameworks test-migration: export MILLRACE_BIN ?= $(CURDIR)/$(BIN)

test-all: setup build ## run all tests that this machine supports; on the same commit, continue after the parts that have passed
	@rm -rf target/tests-passed/uncommitted; [ -d $(PASSED) ] || rm -rf "$(LEFT_OUT)"
	@$(call run-parts,$(addprefix $(PASSED)/,doctests rust clients kube container rust-long clients-long kube-long kube-alone))

test-ci: setup ## run the tests that CI adds to `make test`
	@rm -rf "$(LEFT_OUT)"
	@$(call run-parts,part-rust-ci part-clients-ci part-kube-ci part-container-ci)
test-rest: test-ci

test-long: setup build ## run the long tests
	@$(call run-parts,part-rust-long part-clients-long part-kube-long part-kube-alone)

test-rust: setup build ## run all Rust tests
	@$(call run-parts,part-doctests part-rust part-rust-long)

test-clients: setup build ## run the tests with client programs
	@$(call run-parts,part-clients part-clients-long)

test-frameworks: setup broker ## kill Kafka Connect and Flink while they write exactly once (downloads their jars)
	$(PYTEST) -m long tests/python/frameworks

KAFKA ?= 4.4.0 3.9.2 4.0.2 4.1.1 4.2.2
MEGABYTES ?= 5000
BROKERS ?= 3
test-migration: setup broker ## move clusters of Kafka to Millrace and back while clients run (KAFKA=versions; for 4.4.0 MEGABYTES=5000, BROKERS=3)
	tests/setup --kafka $(KAFKA)
	MILLRACE_MIGRATION_KAFKA='$(KAFKA)' MILLRACE_MIGRATION_MEGABYTES=$(MEGABYTES) MILLRACE_MIGRATION_BROKERS=$(BROKERS) \
		$(PYTEST) --timeout=0 -m '' -s -v tests/python/migration

test-kube: setup build ## run the Kubernetes tests (KUBECONFIG, kind or a local node)
	@$(call run-parts,part-kube part-kube-long part-kube-alone)

test-container: image ## run the container, Compose and Testcontainers on private engines of Docker and Podman (as root)
	MILLRACE_BIN=$(CURDIR)/$(BIN) tests/container/run

test-kind: PROFILE = quick
test-kind: setup test-container ## also run the Containerfile, the demo and the chart's README on kind (as root)
	MILLRACE_BIN=$(CURDIR)/$(BIN) tests/kind/run

test-install: setup image ## install with cargo, from the release archive and from the packaged chart, and use each (long; as root)
	tests/bin/installation make archive cargo wheel client chart

SEEDS ?= 10000
BROKER_SEEDS ?= $$((($(SEEDS) + 99) / 100))
simulate: ## run the metadata quorum and partitions (SEEDS new seeds) and whole brokers (BROKER_SEEDS, SEEDS/100) with random faults
	MILLRACE_SIMULATION_SEEDS=$(SEEDS) $(CARGO) test --release --package millrace-replication -- --nocapture lose_nothing
	MILLRACE_SIMULATION_SEEDS=$(BROKER_SEEDS) $(CARGO) test --package millrace --lib -- --nocapture survive_random_faults

SECONDS ?= 300
soak: export CI = true
soak: export MILLRACE_BIN = $(BIN)
soak: export MILLRACE_FAULTS_SECONDS = $(SECONDS)
soak: setup broker ## random faults for 15 minutes (SEED=n, SECONDS=300 each with three, five and five secured brokers), then none, then 50 kills under Kafka Streams, then soak-hour for SECONDS
	$(if $(SEED),MILLRACE_FAULTS_SEED=$(SEED)) $(CARGO) test --package millrace-tests --test faults -- --nocapture lose_nothing
	MILLRACE_FAULTS_NONE=1 $(CARGO) test --package millrace-tests --test faults -- --nocapture three_brokers_lose_nothing
	$(CARGO) test --package millrace-tests --test faults -- --nocapture defaults::
	$(if $(SEED),MILLRACE_FAULTS_SEED=$(SEED)) MILLRACE_STREAMS_KILLS=50 $(PYTEST) --timeout=0 -m '' -s tests/python/streams
	$(MAKE) --no-print-directory soak-hour SECONDS=$(SECONDS)

soak-hour: SECONDS = 3600
soak-hour: setup broker ## kill brokers under all kinds of clients, and check that memory, open files and latency stay flat (SECONDS=3600)
	CI=true MILLRACE_BIN=$(BIN) MILLRACE_SOAK_SECONDS=$(SECONDS) $(PYTEST) --timeout=0 -m '' -s tests/python/soak/test_soak.py

life: SECONDS = 1800
life: setup broker ## an application with default clients under random operations and faults (SEED=n, SECONDS=1800, OPERATIONS=a,b)
	CI=true MILLRACE_BIN=$(BIN) MILLRACE_LIFE_SEED=$(SEED) MILLRACE_LIFE_SECONDS=$(SECONDS) MILLRACE_LIFE_OPERATIONS=$(OPERATIONS) \
		$(PYTEST) --timeout=0 -m long -s tests/python/soak/test_life.py

fuzz: ## fuzz the parsers of requests, batches, segments, properties, certificates, logins and schemas (FUZZ_SECONDS=60 each)
	tests/bin/fuzz

lint: setup ## check formatting, clippy, new files in other languages, licences and the Helm chart
	@.ci/dependencies restore
	tests/bin/lint

verify: ## run the lints and the tests of CI
	.ci/run

fix: ## format the code and apply clippy's suggestions
	$(CARGO) fmt --all
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged

bench bench-kube: PROFILE = dist
bench bench-kube: PGO = $(if $(filter dist,$(PROFILE)),1)
bench: build ## run the benchmarks, and compare with Apache Kafka and MariaDB
	MILLRACE_BIN=$${MILLRACE_BIN:-$(BIN)} tests/bin/bench

bench-kube: BENCH = scale idle operator autoscaling
bench-kube: setup image ## measure brokers, the operator and autoscaling on Kubernetes; BENCH=autoscaling runs one part
	for part in $(BENCH); do MILLRACE_BIN=$(BIN) $(PYTEST) --timeout=0 -s $(KUBE)/bench_$$part.py || exit; done

help-all: ## list all targets
	@$(call list-targets,[a-z-]+,15)
