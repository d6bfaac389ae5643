# Convoy: `make demo` shows it running, `make test` checks everything, `make run` starts a node.
# Each target sets up what it needs first; a second run is quick.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# Builds and tools live outside the clone, so that a new clone need not compile RocksDB again.
CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/convoy
export CARGO_TARGET_DIR ?= $(CACHE)/target
BIN := $(CARGO_TARGET_DIR)/debug
TOOLS := $(CACHE)/tools
VENV := $(CACHE)/venv
# Its wrapper of the C++ compiler shortens the build of RocksDB.
export PATH := $(CURDIR)/deploy/unity:$(PATH)

CARGO_DENY_VERSION := 0.20.2
NEXTEST_VERSION := 0.9.143
CARGO_CYCLONEDX_VERSION := 0.5.10
CYCLONEDX_LIB_VERSION := 11.12.0
AIOSMTPD_VERSION := 1.4.6
SSLYZE_VERSION := 6.3.1
SMTP_SERVER_VERSION := 3.21.7
NODEMAILER_VERSION := 10.6.7
NODEMAILER := $(TOOLS)/nodemailer/$(SMTP_SERVER_VERSION)-$(NODEMAILER_VERSION)
PLAYWRIGHT_VERSION := 1.66.1
ESLINT_VERSION := 10.17.0
TYPESCRIPT_VERSION := 7.1.2
# The console's browser test and its checks. uPlot is installed only for its types.
BROWSER_MODULES := playwright-core@$(PLAYWRIGHT_VERSION) eslint@$(ESLINT_VERSION) @eslint/js@10.0.1 \
  typescript@$(TYPESCRIPT_VERSION) @types/node@20.19.25 uplot@$(file < node/crates/console/assets/uplot/VERSION)
BROWSER_TOOLS := $(TOOLS)/browser
BROWSER_STAMP := $(BROWSER_TOOLS)/$(PLAYWRIGHT_VERSION)-$(ESLINT_VERSION)-$(TYPESCRIPT_VERSION)
DKIMPY_VERSION := 1.1.8
CHECKDMARC_VERSION := 6.0.4
SPARKPOST_VERSION := 1.3.10
STANDARDWEBHOOKS_VERSION := 1.4.2
CODESPELL_VERSION := 2.4.1
RUFF_VERSION := 0.17.8
GRPCIO_VERSION := 1.86.0
SCHEMATHESIS_VERSION := 4.32.5
OPENAPI_CLIENT_VERSION := 0.29.1
HELM_VERSION := 4.2.0
KUBERNETES_VALIDATE_VERSION := 1.37.0

# What the build needs (bindgen for RocksDB wants libclang), and the programs that tests talk to.
BUILD_PACKAGES := build-essential libclang-dev xz-utils
TEST_PACKAGES := valgrind openssl swaks libnet-ssleay-perl libdigest-hmac-perl libmail-dmarc-perl postfix opendkim rspamd haproxy bind9 bind9-utils bind9-dnsutils iproute2 util-linux nftables python3 python3-venv python3-yaml bsdextrautils procps curl pebble chromium shellcheck
# For network partitions and per-node disks.
CHAOS_PACKAGES := iproute2 nftables mount
export DEBIAN_FRONTEND := noninteractive

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: demo
demo: setup-build ## send mail through a node under every STARTTLS situation and show the CSV rows
	$(call build,--bin mtad --bin demo)
	$(BIN)/demo

.PHONY: playground
playground: setup-build ## run three nodes with simulated providers and traffic until Ctrl-C
	$(call build,--bin mtad --bin mtactl --bin playground)
	@exec $(BIN)/playground

.PHONY: cluster
cluster: build ## start three nodes, kill one during a mail flow, and show that nothing is lost
	$(BIN)/cluster

# Options go into ARGS: make chaos ARGS='--only kill --seed 7'
.PHONY: chaos
chaos: optimised ## inject faults into clusters and check their guarantees; writes chaos-report.json
	@$(call install,$(CHAOS_PACKAGES))
	$(OPTIMISED)/chaos $(ARGS)

# The last release, which must upgrade to this tree. RELEASED=DIR names a directory that already has
# its mtad and mtactl.
RELEASED_COMMIT := ad9c135
RELEASED_BUILD := $(CACHE)/released/$(RELEASED_COMMIT)
RELEASED ?= $(RELEASED_BUILD)/bin
RELEASED_TEST = CONVOY_RELEASED=$(abspath $(RELEASED)) cargo test --workspace --test released -- \
  --ignored --nocapture

.PHONY: upgrade-test
upgrade-test: build $(RELEASED)/mtad ## upgrade three nodes of the last release to this tree under load
	$(RELEASED_TEST) --exact a_released_cluster_is_upgraded_under_load

.PHONY: released-spool
released-spool: setup-build $(RELEASED)/mtad ## rewrite the test spool of the last release
	$(RELEASED_TEST) --exact write_the_released_spool

# The build directory is shared, so compiled dependencies are reused. Cargo hashes the workspace
# wrapper into the names of our own crates, which keeps the two versions of them apart, and it puts
# the binaries into a target directory of their own.
$(RELEASED_BUILD)/bin/mtad: | setup-build
	rm -rf $(RELEASED_BUILD) && mkdir -p $(RELEASED_BUILD)/source
	git archive $(RELEASED_COMMIT) | tar --extract --directory $(RELEASED_BUILD)/source
	printf '#!/bin/sh\nexec "$$@"\n' > $(RELEASED_BUILD)/wrapper && chmod +x $(RELEASED_BUILD)/wrapper
	cd $(RELEASED_BUILD)/source && CARGO_BUILD_BUILD_DIR=$(abspath $(CARGO_TARGET_DIR)) \
	  CARGO_TARGET_DIR=$(RELEASED_BUILD)/target RUSTC_WORKSPACE_WRAPPER=$(RELEASED_BUILD)/wrapper \
	  CARGO_INCREMENTAL=0 cargo build --locked --workspace --bin mtad --bin mtactl
	install -D -t $(@D) $(addprefix $(RELEASED_BUILD)/target/debug/,mtactl mtad)
	rm -rf $(addprefix $(RELEASED_BUILD)/,source target)

# The workspace crates are built as they are shipped, in the same directory, so that their
# dependencies are not compiled again. Options go into ARGS: make bench ARGS='--only campaign'
OPTIMISED := $(CARGO_TARGET_DIR)/optimised
# The LLVM version of the compiler, which the LLVM tools must match.
LLVM = $(shell rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
PEERS := $(CACHE)/peers
HARAKA_VERSION := 3.3.4
HARAKA_DKIM_VERSION := 1.3.1
HARAKA := $(PEERS)/haraka-$(HARAKA_VERSION)-dkim-$(HARAKA_DKIM_VERSION)
.PHONY: bench
bench: optimised peers ## compare throughput with other mail servers; writes bench-report.json and .html
	$(OPTIMISED)/bench --peers $(PEERS) $(ARGS)

.PHONY: optimised
optimised: setup-build
	@$(call install-if-there,bolt-$(LLVM))
	@# For llvm-objcopy, which can strip the output of BOLT.
	@$(call install-if-there,llvm-$(LLVM))
	deploy/profile/build --workspace --bins
	mkdir -p $(OPTIMISED)
	install $(addprefix $(BIN)/,mtactl bench chaos) $(OPTIMISED)
	deploy/profile/arrange $(BIN)/mtad $(OPTIMISED)/mtad

.PHONY: profile
profile: setup-build ## record the PGO and BOLT profiles for optimised builds
	@$(call install,llvm-$(LLVM) bolt-$(LLVM))
	deploy/profile/record

# A server that cannot be installed is not measured; the report says so.
.PHONY: peers
peers:
	@$(call install-if-there,postfix)
	@$(call install-if-there,opendkim)
	@# For ss, which counts the bytes between nodes.
	@$(call install-if-there,iproute2)
	@$(MAKE) --no-print-directory $(HARAKA) || echo "no Haraka" >&2
	@$(MAKE) --no-print-directory $(PEERS)/exim/usr/sbin/exim4 || echo "no Exim" >&2

$(HARAKA):
	@command -v npm >/dev/null || { $(call install,nodejs npm); }
	rm -rf $(PEERS)/haraka && mkdir -p $(PEERS)/haraka
	cd $(PEERS)/haraka && npm install --silent --no-audit --no-fund --omit=optional --omit=dev \
	  --no-save Haraka@$(HARAKA_VERSION) haraka-plugin-dkim@$(HARAKA_DKIM_VERSION)
	touch $@

# Its packages and Postfix's exclude each other, so they are unpacked instead of installed.
$(PEERS)/exim/usr/sbin/exim4:
	mkdir -p $(PEERS)/exim.tmp
	cd $(PEERS)/exim.tmp && apt-get download -qq exim4-daemon-light libidn12
	for package in $(PEERS)/exim.tmp/*.deb; do dpkg -x $$package $(PEERS)/exim; done
	chmod u-s $@
	rm -rf $(PEERS)/exim.tmp

# The stripped programs and the files that are installed with them.
STAGE := $(CACHE)/stage
.PHONY: stage
stage: optimised
	rm -rf $(STAGE)
	deploy/release/stage $(OPTIMISED) $(STAGE)

PREFIX ?= /usr/local
# Installs the files below the directory $(1) into $(2), with sudo if necessary.
define install-tree
root=""; at=$(2); mkdir -p $$at 2>/dev/null && [ -w $$at ] || root="sudo"; \
find $(1) -type f -printf '%m %P\n' | while read -r mode file; do \
  $$root install -D -m $$mode $(1)/$$file $$at/$$file; \
done
endef

.PHONY: install
install: stage ## install mtad, mtactl, manual pages and completions below PREFIX (/usr/local)
	@$(call install-tree,$(STAGE)/prefix,$(DESTDIR)$(PREFIX))
	@echo "installed below $(DESTDIR)$(PREFIX); make install-debug adds the symbols"

.PHONY: install-debug
install-debug: install ## also install the symbols of the programs, for debuggers and profilers
	@$(call install-tree,$(STAGE)/symbols,$(DESTDIR)$(PREFIX)/bin/.debug)

# The package's maintainer comes from DEBFULLNAME and DEBEMAIL, as with Debian's own tools.
.PHONY: package
package: stage ## make a Debian package of what install installs, in ~/.cache/convoy/package
	@$(call install,debhelper)
	deploy/release/deb $(STAGE) $(CACHE)/package
	@echo "the package is in $(CACHE)/package"

.PHONY: release
release: setup-release optimised ## make Debian and RPM packages and a tarball, in ~/.cache/convoy/release
	rm -rf $(CACHE)/release
	PATH="$(TOOLS)/bin:$$PATH" RELEASE_QUICK= deploy/release/build $(OPTIMISED) $(CACHE)/release
	@echo "the release is in $(CACHE)/release"

.PHONY: setup-release
setup-release: setup-build $(TOOLS)/cargo-cyclonedx-$(CARGO_CYCLONEDX_VERSION)
	@$(call install,debhelper rpm jq)

.PHONY: run
run: build run/smtp-cert.pem ## start a node in the foreground with the sample configuration
	cd run && exec $(BIN)/mtad --config ../deploy/sample/config

# A self-signed certificate for trying things out.
run/smtp-cert.pem:
	@$(call install,openssl)
	mkdir -p run
	umask 077; openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=localhost \
	  -addext subjectAltName=DNS:localhost,DNS:localhost.localdomain,IP:127.0.0.1,IP:::1 \
	  -keyout run/smtp-key.tmp -out run/smtp-cert.tmp 2>/dev/null
	cat run/smtp-cert.tmp run/smtp-key.tmp > $@.tmp && chmod 600 $@.tmp
	rm run/smtp-cert.tmp run/smtp-key.tmp && mv $@.tmp $@

# A test fails when the machine lacks what it needs. `make test` leaves these out instead, and
# nextest lists them as skipped.
NEED_NAMESPACES := test(/^(egress|dane_postfix)::/) | test(a_leader_without_a_majority_accepts) \
  | test(/^interoperation::(exim|opensmtpd)_/)
NEED_NODE := binary(cluster) & test(/^console::/) | test(/^interoperation::nodemailer_/)
NEED_HELM := test(/^kubernetes::helm_/)
NEED_MACHINES := binary(tutorial) & test(/^clean_machines_/)
CANNOT_RUN = none() $(shell unshare --mount --net true 2>/dev/null || echo '| $(NEED_NAMESPACES)') \
  $(shell [ -x $(TOOLS)/bin/helm ] || command -v helm >/dev/null || echo '| ($(NEED_HELM))') \
  $(shell tests/machine.sh --check 2>/dev/null || echo '| ($(NEED_MACHINES))') \
  $(shell command -v npm >/dev/null || echo '| ($(NEED_NODE))')

# The scripts of release 0.1.0 are not linted.
RELEASED_SCRIPTS := deploy/container/convoy-% deploy/debian/post% deploy/kubernetes/found.sh \
  deploy/notices deploy/profile/% tests/debian-programs.sh tests/relays/%
SHELL_SCRIPTS = $(filter-out $(RELEASED_SCRIPTS),$(shell \
  grep -r -l -E '^.!/(usr/)?bin/(env )?(ba)?sh$$' --exclude='*.rs' --exclude='*.md' deploy tests))

.PHONY: test
test: setup-test ## run all checks and tests
	cargo fmt --all -- --check
	$(VENV)/bin/codespell
	$(VENV)/bin/ruff check --quiet --no-cache
	shellcheck $(SHELL_SCRIPTS)
	@$(MAKE) --no-print-directory check-scripts
	$(PROGRESS) cargo clippy --quiet --workspace --all-targets -- -D warnings
	$(TOOLS)/bin/cargo-deny --log-level error check bans licenses sources
	$(call build,--all-targets)
	@# All packages are named, so that what they need is built with the same features as above.
	cargo build --workspace --features convoy-node/next-format --bin mtad-next
	PATH="$(VENV)/bin:$(TOOLS)/bin:$$PATH" cargo nextest run --workspace -E 'not ($(CANNOT_RUN))'
	@# The seed is fixed, so that a failure can be reproduced.
	PATH="$(TOOLS)/bin:$$PATH" CONVOY_FUZZ_SECONDS=60 \
	  cargo nextest run --workspace --test fuzz --test-threads $(FUZZ_TARGETS)

# The tools are outside the clone, so a tsconfig.json beside them extends ours.
.PHONY: check-scripts
check-scripts: $(BROWSER_STAMP) ## lint and type-check the JavaScript of the console and its test
ifeq ($(shell command -v npm),)
	@echo "SKIP check-scripts: Node.js with npm is missing"
else
	NODE_PATH=$(BROWSER_TOOLS)/node_modules $(BROWSER_TOOLS)/node_modules/.bin/eslint \
	  --config tests/console/eslint.config.js node/crates/console/assets tests/console
	echo '{"extends": "$(CURDIR)/tests/console/tsconfig.json",' \
	  '"compilerOptions": {"paths": {"*": ["./node_modules/*"]}}}' > $(BROWSER_TOOLS)/tsconfig.json
	$(BROWSER_TOOLS)/node_modules/.bin/tsc --project $(BROWSER_TOOLS)
endif

.PHONY: model
model: setup-build ## simulate shared limits with 2,000 seeds, or with SEEDS=N
	CONVOY_SEEDS=$(or $(SEEDS),2000) cargo test --workspace --lib -- limits::tests::model

.PHONY: shaping
shaping: build ## measure adaptive shaping, in simulation and on three nodes
	cargo test --workspace --lib --quiet -- --nocapture shaping::controller::simulation | grep '^|'
	cargo test --workspace --test cluster shaping:: -- --ignored --nocapture --test-threads 1

# Fuzzes all parsers of untrusted input in parallel, from a seed that is printed.
FUZZ_SECONDS ?= 600
FUZZ_TARGETS = $$(grep -c '^fn fuzz_' tests/tests/fuzz.rs)
.PHONY: fuzz
fuzz: setup-build ## feed parsers with damaged input for FUZZ_SECONDS (600)
	CONVOY_FUZZ_SECONDS=$(FUZZ_SECONDS) CONVOY_FUZZ_SEED=$${CONVOY_FUZZ_SEED:-$$RANDOM} \
	  cargo test --workspace --test fuzz -- --nocapture --test-threads $(FUZZ_TARGETS)

.PHONY: fix
fix: ## format, and apply clippy's automatic fixes
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

.PHONY: reference
reference: setup-build ## regenerate the generated pages of docs/reference
	CONVOY_WRITE_REFERENCE=1 cargo test --workspace --lib --bins -- _reference_is_current

.PHONY: man
man: build ## write the manual pages to ~/.cache/convoy/man
	$(call manual,$(BIN))
	@echo "read them with: man $(CACHE)/man/mtad.conf.5"

.PHONY: build
build: setup-build
	$(call build)

.PHONY: setup-build
setup-build:
	@command -v cargo >/dev/null || { echo "Rust is missing: see https://rustup.rs" >&2; exit 1; }
	@$(call install,$(BUILD_PACKAGES))

.PHONY: setup-test
setup-test: setup-build $(TOOLS)/cargo-deny-$(CARGO_DENY_VERSION) $(TOOLS)/nextest $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION) $(VENV)/sslyze-$(SSLYZE_VERSION) $(TOOLS)/debian-13 $(NODEMAILER) $(BROWSER_STAMP) $(VENV)/dkimpy-$(DKIMPY_VERSION) $(VENV)/codespell-$(CODESPELL_VERSION) $(VENV)/schemathesis-$(SCHEMATHESIS_VERSION) $(VENV)/openapi-python-client-$(OPENAPI_CLIENT_VERSION) $(VENV)/sparkpost-$(SPARKPOST_VERSION) $(VENV)/grpcio-$(GRPCIO_VERSION) $(VENV)/ruff-$(RUFF_VERSION) $(TOOLS)/bin/promtool $(VENV)/standardwebhooks-$(STANDARDWEBHOOKS_VERSION)
	@$(call install,$(TEST_PACKAGES) $(CHAOS_PACKAGES))

# Builds the targets in $(1), with the features of the whole workspace so that builds share their
# dependencies. Further options go into CARGO_ARGS: make demo CARGO_ARGS=--timings
build = $(PROGRESS) cargo build --workspace $(1) $(CARGO_ARGS)
# Lets deploy/unity/c++ report the progress of RocksDB.
PROGRESS := CONVOY_PROGRESS=1 9>&2

# Writes the manual pages of the programs in $(1).
define manual
mkdir -p $(CACHE)/man
$(1)/mtad --manual conf > $(CACHE)/man/mtad.conf.5
$(1)/mtad --manual program > $(CACHE)/man/mtad.8
$(1)/mtactl man > $(CACHE)/man/mtactl.1
endef

# Installs the Debian packages among $(1) that are missing; prints the list if it lacks permission.
# RUNLEVEL=1 keeps packages from starting daemons.
define install
missing=""; for package in $(1); do \
  dpkg-query -W -f '$${Status}' $$package 2>/dev/null | grep -q "ok installed" \
    || missing="$$missing $$package"; \
done; \
if [ -n "$$missing" ]; then \
  echo "installing$$missing"; \
  root=""; [ "$$(id -u)" = 0 ] || root="sudo"; \
  { $$root apt-get update -qq \
    && RUNLEVEL=1 $$root apt-get install -y -qq --no-install-recommends $$missing >/dev/null; } \
    || { echo "install these packages first:$$missing" >&2; exit 1; }; \
fi
endef

# Installs one optional package. If that fails, it is not tried again for a week.
define install-if-there
refused=$(CACHE)/refused/$(1); \
if [ -z "$$(find $$refused -mtime -7 2>/dev/null)" ]; then \
  ($(call install,$(1))) || { mkdir -p $(CACHE)/refused; touch $$refused; }; \
fi
endef

$(TOOLS)/cargo-deny-$(CARGO_DENY_VERSION):
	CARGO_TARGET_DIR=$(TOOLS)/build cargo install cargo-deny --version $(CARGO_DENY_VERSION) \
	  --locked --debug --quiet --root $(TOOLS)
	rm -rf $(TOOLS)/build
	touch $@

$(TOOLS)/cargo-cyclonedx-$(CARGO_CYCLONEDX_VERSION):
	CARGO_TARGET_DIR=$(TOOLS)/build-cyclonedx cargo install cargo-cyclonedx \
	  --version $(CARGO_CYCLONEDX_VERSION) --locked --debug --quiet --root $(TOOLS)
	rm -rf $(TOOLS)/build-cyclonedx
	touch $@

# For the tests of the packages and of the tutorial.
setup-test: setup-release $(TOOLS)/cyclonedx/$(CYCLONEDX_LIB_VERSION) setup-machines
$(TOOLS)/cyclonedx/$(CYCLONEDX_LIB_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	@# The library's own extra json-validation brings a parser that takes 20 seconds for the URLs.
	$(@D)/bin/pip install --quiet cyclonedx-python-lib==$(CYCLONEDX_LIB_VERSION) "jsonschema[format]"
	touch $@

.PHONY: setup-machines
setup-machines:
	@$(call install,gdb)
	@if tests/machine.sh --check 2>/dev/null; then \
	  $(call install,mmdebstrap systemd-container); \
	  $(MAKE) --no-print-directory --silent $(TOOLS)/base-system; \
	else echo "containers cannot run here: the test of the tutorial is skipped"; fi

# A minimal system of this machine's release, with systemd and the dependencies of the package.
$(TOOLS)/base-system:
	rm -rf --one-file-system $@.new && mkdir -p $(@D)
	mmdebstrap --quiet --variant=apt \
	  --include=systemd,systemd-sysv,dbus,adduser,ca-certificates,tzdata,libstdc++6 \
	  "$$(. /etc/os-release && echo $$VERSION_CODENAME)" $@.new
	mv $@.new $@

# Any version that is there will do.
$(TOOLS)/nextest:
	mkdir -p $(TOOLS)
	command -v cargo-nextest || CARGO_TARGET_DIR=$(TOOLS)/build cargo install cargo-nextest \
	  --version $(NEXTEST_VERSION) --locked --debug --quiet --root $(TOOLS)
	rm -rf $(TOOLS)/build
	touch $@

$(VENV)/aiosmtpd-$(AIOSMTPD_VERSION):
	@$(call install,$(TEST_PACKAGES))
	python3 -m venv $(VENV)
	$(VENV)/bin/pip install --quiet aiosmtpd==$(AIOSMTPD_VERSION)
	touch $@

$(VENV)/sslyze-$(SSLYZE_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet sslyze==$(SSLYZE_VERSION)
	touch $@

# Exim and OpenSMTPD cannot be installed beside Postfix, so they are unpacked and run in a place of
# their own. They are those of Debian 13: the OpenSMTPD of Debian 12 fails at every handshake as a
# server, with any client, since it is incompatible with OpenSSL 3. testssl.sh comes from there as
# well, so that every machine uses the same version.
$(TOOLS)/debian-13: tests/debian-programs.sh
	tests/debian-programs.sh $@ trixie opensmtpd exim4-daemon-light testssl.sh
	touch $@

# The package is only unpacked, because installing it would enable a Prometheus server. Debian 12
# has promtool in the package prometheus, and later releases in a package of its own.
$(TOOLS)/bin/promtool: | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	rm -rf $(TOOLS)/promtool.tmp && mkdir -p $(TOOLS)/promtool.tmp
	cd $(TOOLS)/promtool.tmp \
	  && { apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; } \
	  && dpkg -x *.deb .
	install -D $(TOOLS)/promtool.tmp/usr/bin/promtool $@
	rm -rf $(TOOLS)/promtool.tmp

$(NODEMAILER):
	@if command -v npm >/dev/null; then \
	  mkdir -p $(@D) && npm install --silent --no-audit --no-fund --prefix $(@D) \
	    smtp-server@$(SMTP_SERVER_VERSION) nodemailer@$(NODEMAILER_VERSION) && touch $@; \
	else echo "Node.js with npm is missing: the test with nodemailer is skipped"; fi

$(BROWSER_STAMP):
	@if command -v npm >/dev/null; then \
	  mkdir -p $(@D) && npm install --silent --no-audit --no-fund --prefix $(@D) \
	    $(BROWSER_MODULES) && touch $@; \
	else echo "Node.js with npm is missing: the browser test of the console is skipped"; fi

$(VENV)/dkimpy-$(DKIMPY_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet "dkimpy[ed25519]==$(DKIMPY_VERSION)"
	touch $@

# In an environment of its own, because it and sslyze constrain the version of cryptography.
setup-test: $(TOOLS)/checkdmarc/$(CHECKDMARC_VERSION)
$(TOOLS)/checkdmarc/$(CHECKDMARC_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	$(@D)/bin/pip install --quiet checkdmarc==$(CHECKDMARC_VERSION)
	touch $@

# Debian has no Helm. It comes from conda-forge if micromamba is installed; otherwise the tests use
# the helm on the PATH.
setup-test: $(TOOLS)/helm-$(HELM_VERSION)
$(TOOLS)/helm-$(HELM_VERSION):
	@if command -v micromamba >/dev/null; then \
	  rm -rf $@.tmp; mkdir -p $(TOOLS); \
	  micromamba create --quiet --yes --prefix $@.tmp --override-channels --channel conda-forge \
	    kubernetes-helm=$(HELM_VERSION); \
	  install -D $@.tmp/bin/helm $(TOOLS)/bin/helm; rm -rf $@.tmp; touch $@; \
	elif ! command -v helm >/dev/null; then \
	  echo "Helm and micromamba are missing: the tests of the Helm chart are skipped"; fi

# In an environment of its own, so that it does not constrain the libraries of schemathesis.
setup-test: $(TOOLS)/kubernetes-validate/$(KUBERNETES_VALIDATE_VERSION)
$(TOOLS)/kubernetes-validate/$(KUBERNETES_VALIDATE_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	$(@D)/bin/pip install --quiet kubernetes-validate==$(KUBERNETES_VALIDATE_VERSION)
	touch $@

$(VENV)/grpcio-$(GRPCIO_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet grpcio-reflection==$(GRPCIO_VERSION)
	touch $@

$(VENV)/sparkpost-$(SPARKPOST_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet sparkpost==$(SPARKPOST_VERSION)
	touch $@

$(VENV)/standardwebhooks-$(STANDARDWEBHOOKS_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet standardwebhooks==$(STANDARDWEBHOOKS_VERSION)
	touch $@

$(VENV)/schemathesis-$(SCHEMATHESIS_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet schemathesis==$(SCHEMATHESIS_VERSION)
	touch $@

$(VENV)/openapi-python-client-$(OPENAPI_CLIENT_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet openapi-python-client==$(OPENAPI_CLIENT_VERSION)
	touch $@

$(VENV)/ruff-$(RUFF_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet ruff==$(RUFF_VERSION)
	touch $@

$(VENV)/codespell-$(CODESPELL_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(VENV)/bin/pip install --quiet codespell==$(CODESPELL_VERSION)
	touch $@
