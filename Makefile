# Convoy: `make demo` shows it running, `make test` tests it, `make run` starts a node.
# Each target sets up what it needs first; a second run is quick. `make help` lists the targets.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:

# Builds and tools live outside the clone, so that a new clone need not compile RocksDB again.
CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/convoy
export CARGO_TARGET_DIR ?= $(CACHE)/target
BIN := $(CARGO_TARGET_DIR)/debug

include tests/tools.mk deploy/build.mk tests/checks.mk tests/phases.mk tests/released.mk \
  tests/containers/containers.mk

.PHONY: help demo playground cluster run quick check-staged check test test-long test-external test-only durations fix \
  reference chaos simulate middlebox fuzz model shaping bench install install-debug package release profile man docs

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: setup-build ## send mail through a node under every STARTTLS situation and show how it went
	$(call build,--bin mtad --bin demo)
	$(BIN)/demo

playground: setup-build ## run three nodes with simulated providers and traffic; INCIDENT=name stages one
	$(call build,--bin mtad --bin mtactl --bin playground)
	@# The disk that fills is a tmpfs, which only root can mount.
	@exec $(if $(filter disk-fills,$(INCIDENT)),$$([ "$$(id -u)" = 0 ] || echo sudo)) \
	  $(BIN)/playground $(INCIDENT)

cluster: build ## start three nodes, kill one during a mail flow, and show that nothing is lost
	$(BIN)/cluster

run: build run/smtp-cert.pem ## start a node in the foreground with the sample configuration
	cd run && exec $(BIN)/mtad --config ../deploy/sample/config

SINCE ?= HEAD
quick: setup-build $(TOOLS)/nextest ## run the quick tests of the crates that differ from SINCE (HEAD), and of their dependants
	@changed=$$(tests/changed-crates.sh '$(SINCE)'); \
	if [ -z "$$changed" ]; then echo "no file differs from $(SINCE), so no test was run"; exit; fi; \
	echo "testing $$changed"; \
	$(PROGRESS) $(IN_MEMORY) $(call nextest,unit) -E "($$changed) & ($(QUICK_TESTS))" $(ARGS)

check-staged: setup-build ## check that the staged tree compiles, with its tests
	$(PROGRESS) tests/check-staged.sh $(CACHE)/staged $(TEST_BUILD)

check: setup-check lint build-tests ## run the linters and the quick tests
	$(IN_MEMORY) $(call nextest,unit) -E '$(QUICK_TESTS)'

test: setup-test build-tests ## run the tests of Convoy itself
	@$(call run-phases,unit nodes clusters fuzz)

test-long: setup-test build-tests ## run the simulations, the clusters under load and the measurements of shaping
	@$(call run-phases,simulations load shaping)

test-external: setup-external build-tests ## run the tests with testssl, packages, clean machines, a browser, Helm and others
	@$(call run-phases,external-clusters external)

test-only: build-tests ## run the tests that the nextest filter TESTS selects, with the tools that are installed
	$(call nextest,clusters) -E '$(or $(TESTS),all())' $(ARGS)

durations: ## list the slowest tests of the last make test, 20 or COUNT
	@python3 tests/durations.py $(or $(COUNT),20) target/nextest/*/junit.xml

fix: ## format, and apply clippy's automatic fixes
	cargo fmt --all
	cargo clippy $(TEST_BUILD) --all-targets --fix --allow-dirty --allow-staged

reference: setup-build ## regenerate the pages of docs/reference and the table of decisions
	CONVOY_WRITE_REFERENCE=1 cargo test $(TEST_BUILD) --lib --bins -- _reference_is_current

# Options go into ARGS: make chaos ARGS='--only kill --seed 7'
chaos: optimised ## inject faults into clusters and check their guarantees; writes chaos-report.json
	@$(call install,$(CHAOS_PACKAGES))
	$(IN_THIS_CLONE) $(OPTIMISED)/chaos $(ARGS)

# Options go into ARGS: make simulate ARGS='--first 1000 --count 100'
simulate: build-tests ## run whole clusters with faults in virtual time; SEED=N replays a run
	@$(call install,mount util-linux)
	$(BIN)/simulate $(SEED:%=--seed %) $(ARGS)

# Options go into ARGS: make middlebox ARGS='--seed 1000 --count 20'
middlebox: build-tests ## apply generated faults of DNS, TCP, TLS and SMTP to one node and to one receiver
	@$(call install,iproute2 nftables mount util-linux)
	$(IN_MEMORY) $(BIN)/middlebox $(ARGS)

fuzz: setup-build ## feed parsers with damaged input for FUZZ_SECONDS (600)
	CONVOY_FUZZ_SECONDS=$(or $(FUZZ_SECONDS),600) CONVOY_FUZZ_SEED=$${CONVOY_FUZZ_SEED:-$$RANDOM} \
	  cargo test $(TEST_BUILD) --test fuzz -- --nocapture --test-threads $(FUZZ_TARGETS)

model: setup-build ## simulate shared limits, floating addresses and accounting crashes with 2,000 seeds, or with SEEDS=N
	CONVOY_SEEDS=$(or $(SEEDS),2000) cargo test $(TEST_BUILD) --lib -- \
	  limits::tests::model floating::model every_row_is_written_once_through_crashes

shaping: build-tests ## measure adaptive shaping, in simulation and on three nodes
	cargo test $(TEST_BUILD) --lib --quiet -- --nocapture --test-threads 1 \
	  shaping::controller::simulation shaping::simulation | grep -o '|.*'
	cargo test $(TEST_BUILD) --test cluster -- --nocapture --test-threads 1 \
	  shaping::three_nodes_settle_ other_senders_keep_their_rate

# Options go into ARGS: make bench ARGS='--only campaign'
# COMPARE=COMMIT also measures that release.
COMPARED := $(if $(COMPARE),$(RELEASED)/$(COMPARE)-optimised)
bench: optimised peers $(COMPARED:%=%/mtad) ## compare throughput with other mail servers; writes bench-report.json and .html
	$(IN_THIS_CLONE) $(OPTIMISED)/bench --peers $(PEERS) $(COMPARED:%=--release %) $(ARGS)

PREFIX ?= /usr/local
install: stage ## install mtad, mtactl, the documentation, examples and completions below PREFIX (/usr/local)
	@$(call install-tree,$(STAGE)/prefix,$(DESTDIR)$(PREFIX))
	@echo "installed below $(DESTDIR)$(PREFIX); make install-debug adds the symbols"

install-debug: install ## also install the symbols of the programs, for debuggers and profilers
	@$(call install-tree,$(STAGE)/symbols,$(DESTDIR)$(PREFIX)/bin/.debug)

# The package's maintainer comes from DEBFULLNAME and DEBEMAIL, as with Debian's own tools.
package: stage ## make a Debian package of what install installs, in ~/.cache/convoy/package
	@$(call install,debhelper)
	rm -rf $(CACHE)/package
	deploy/release/deb $(STAGE) $(CACHE)/package
	@echo "install it as root with: apt install $$(ls $(CACHE)/package/convoy_*.deb)"

release: setup-release shipped ## make Debian and RPM packages and a tarball, in ~/.cache/convoy/release; RELEASE_KEY=FILE signs them
	rm -rf $(CACHE)/release
	PATH="$(TOOLS)/bin:$$PATH" RELEASE_QUICK= deploy/release/build $(OPTIMISED) $(CACHE)/release
	@echo "the release is in $(CACHE)/release"

profile: setup-build ## record the PGO profile for optimised builds
	@deploy/profile/llvm-tool llvm-profdata >/dev/null || $(MAKE) --silent $(TOOLS)/bin/llvm-profdata-$(LLVM)
	PATH="$(TOOLS)/bin:$$PATH" deploy/profile/record

man: build ## write the manual pages to ~/.cache/convoy/man
	$(call manual,$(BIN))
	@echo "read them with: man $(CACHE)/man/mtad.conf.5"

docs: $(MKDOCS_STAMP) ## build the manual as a web site in ~/.cache/convoy/site, and check its links
	NO_MKDOCS_2_WARNING=1 $(MKDOCS)/bin/python -B -m mkdocs build \
	  --config-file deploy/site/mkdocs.yml --site-dir $(CACHE)/site
	@echo "open file://$(CACHE)/site/index.html"
