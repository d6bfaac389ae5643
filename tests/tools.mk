# Installs the Debian packages and tools that the targets of the Makefile need.

TOOLS := $(CACHE)/tools
VENV := $(CACHE)/venv

CARGO_DENY_VERSION := 0.22.3
CARGO_DENY := $(TOOLS)/cargo-deny-$(CARGO_DENY_VERSION)
NEXTEST_VERSION := 0.9.155
CARGO_CYCLONEDX_VERSION := 0.5.10
CYCLONEDX_LIB_VERSION := 11.12.0
AIOSMTPD_VERSION := 1.4.6
SSLYZE_VERSION := 6.3.1
SMTP_SERVER_VERSION := 3.23.9
NODEMAILER_VERSION := 11.4.4
NODEMAILER := $(TOOLS)/nodemailer/$(SMTP_SERVER_VERSION)-$(NODEMAILER_VERSION)
PLAYWRIGHT_VERSION := 1.66.1
ESLINT_VERSION := 10.17.0
TYPESCRIPT_VERSION := 7.1.2
AXE_VERSION := 4.14.2
# The console's browser test and its checks. uPlot is installed only for its types.
BROWSER_MODULES := playwright-core@$(PLAYWRIGHT_VERSION) eslint@$(ESLINT_VERSION) @eslint/js@10.0.1 \
  typescript@$(TYPESCRIPT_VERSION) @types/node@26.6.13 axe-core@$(AXE_VERSION) \
  uplot@$(file < node/crates/console/assets/uplot/VERSION)
BROWSER_TOOLS := $(TOOLS)/browser
BROWSER_STAMP := $(BROWSER_TOOLS)/$(PLAYWRIGHT_VERSION)-$(ESLINT_VERSION)-$(TYPESCRIPT_VERSION)-$(AXE_VERSION)
DKIMPY_VERSION := 1.1.8
CHECKDMARC_VERSION := 6.0.4
SPARKPOST_VERSION := 1.3.10
ANYMAIL_VERSION := 15.3
DJANGO_VERSION := 5.2.20
STANDARDWEBHOOKS_VERSION := 1.4.2
CODESPELL_VERSION := 2.4.1
RUFF_VERSION := 0.17.8
MYPY_VERSION := 2.5.0
MKDOCS_VERSION := 1.6.1
MKDOCS_MATERIAL_VERSION := 9.8.3
MARKDOWN_VERSION := 3.11.5
PYMDOWN_VERSION := 14.1
MKDOCS := $(TOOLS)/mkdocs
MKDOCS_STAMP := $(MKDOCS)/$(MKDOCS_VERSION)-$(MKDOCS_MATERIAL_VERSION)-$(MARKDOWN_VERSION)-$(PYMDOWN_VERSION)
GRPCIO_VERSION := 1.86.0
SCHEMATHESIS_VERSION := 4.32.5
OPENAPI_CLIENT_VERSION := 0.29.1
HELM_VERSION := 4.2.0
KUBERNETES_VALIDATE_VERSION := 1.37.0
PEERS := $(CACHE)/peers
HARAKA_VERSION := 3.3.4
HARAKA_DKIM_VERSION := 2.0.1
HARAKA := $(PEERS)/haraka-$(HARAKA_VERSION)-dkim-$(HARAKA_DKIM_VERSION)

# What the build needs (bindgen for RocksDB wants libclang), and the programs that tests talk to.
BUILD_PACKAGES := build-essential libclang-dev xz-utils python3
CHECK_PACKAGES := valgrind openssl python3 python3-venv python3-yaml bsdextrautils procps curl \
  iproute2 util-linux protobuf-compiler git
TEST_PACKAGES := $(CHECK_PACKAGES) swaks libnet-ssleay-perl libdigest-hmac-perl postfix opendkim rspamd \
  haproxy bind9 bind9-utils bind9-dnsutils nftables pebble msmtp
EXTERNAL_PACKAGES := chromium gdb libmail-dmarc-perl prometheus-alertmanager
# For network partitions, per-node disks, moving addresses and the load balancer.
CHAOS_PACKAGES := iproute2 nftables mount util-linux keepalived haproxy
export DEBIAN_FRONTEND := noninteractive

# A download is repeated if its connection breaks.
DOWNLOAD := $(CURDIR)/tests/download.sh

# apt-get, which waits while another one holds a lock.
APT := $(CURDIR)/tests/apt-get.sh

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
  { $$root $(APT) update -qq && RUNLEVEL=1 $$root $(APT) install -y -qq --no-install-recommends $$missing >/dev/null; } \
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

.PHONY: setup-build
setup-build:
	@command -v cargo >/dev/null || { echo "Rust is missing: see https://rustup.rs" >&2; exit 1; }
	@$(call install,$(BUILD_PACKAGES))

.PHONY: setup-lint
setup-lint: setup-build $(CARGO_DENY) $(BROWSER_STAMP) $(MKDOCS_STAMP) \
  $(VENV)/codespell-$(CODESPELL_VERSION) $(VENV)/ruff-$(RUFF_VERSION) $(VENV)/mypy-$(MYPY_VERSION)
	@$(call install,shellcheck)

.PHONY: setup-check
setup-check: setup-build $(TOOLS)/nextest $(VENV)/dkimpy-$(DKIMPY_VERSION) ## install the tools of the quick tests
	@$(call install,$(CHECK_PACKAGES))

.PHONY: setup-test
setup-test: ## install the tools of make test
setup-test: setup-check $(addprefix $(VENV)/,aiosmtpd-$(AIOSMTPD_VERSION) sparkpost-$(SPARKPOST_VERSION) \
    anymail-$(ANYMAIL_VERSION) grpcio-$(GRPCIO_VERSION) standardwebhooks-$(STANDARDWEBHOOKS_VERSION))
	@$(call install,$(TEST_PACKAGES) $(CHAOS_PACKAGES))

.PHONY: setup-external
setup-external: ## install the tools of make test and make test-external
setup-external: setup-test setup-release setup-machines $(TOOLS)/debian-13 $(NODEMAILER) $(BROWSER_STAMP) \
  $(TOOLS)/bin/promtool $(TOOLS)/helm-$(HELM_VERSION) \
  $(TOOLS)/checkdmarc/$(CHECKDMARC_VERSION) $(TOOLS)/cyclonedx/$(CYCLONEDX_LIB_VERSION) \
  $(TOOLS)/kubernetes-validate/$(KUBERNETES_VALIDATE_VERSION) \
  $(addprefix $(VENV)/,sslyze-$(SSLYZE_VERSION) schemathesis-$(SCHEMATHESIS_VERSION) \
    openapi-python-client-$(OPENAPI_CLIENT_VERSION))
	@$(call install,$(EXTERNAL_PACKAGES))

.PHONY: setup-release
setup-release: setup-build $(TOOLS)/cargo-cyclonedx-$(CARGO_CYCLONEDX_VERSION)
	@$(call install,debhelper rpm jq openssh-client)

$(CARGO_DENY):
	CARGO_TARGET_DIR=$(TOOLS)/build cargo install cargo-deny --version $(CARGO_DENY_VERSION) \
	  --locked --debug --quiet --root $(TOOLS)
	rm -rf $(TOOLS)/build
	touch $@

$(TOOLS)/cargo-cyclonedx-$(CARGO_CYCLONEDX_VERSION):
	CARGO_TARGET_DIR=$(TOOLS)/build-cyclonedx cargo install cargo-cyclonedx \
	  --version $(CARGO_CYCLONEDX_VERSION) --locked --debug --quiet --root $(TOOLS)
	rm -rf $(TOOLS)/build-cyclonedx
	touch $@

$(TOOLS)/cyclonedx/$(CYCLONEDX_LIB_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	@# The library's own extra json-validation brings a parser that takes 20 seconds for the URLs.
	$(DOWNLOAD) $(@D)/bin/pip install --quiet cyclonedx-python-lib==$(CYCLONEDX_LIB_VERSION) "jsonschema[format]"
	touch $@

.PHONY: setup-machines
setup-machines:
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
	@$(call install,python3 python3-venv)
	python3 -m venv $(VENV)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet aiosmtpd==$(AIOSMTPD_VERSION)
	touch $@

$(VENV)/sslyze-$(SSLYZE_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet sslyze==$(SSLYZE_VERSION)
	touch $@

# Exim and OpenSMTPD cannot be installed beside Postfix, so they are unpacked and run in a place of
# their own. They are those of Debian 13: the OpenSMTPD of Debian 12 fails at every handshake as a
# server, with any client, since it is incompatible with OpenSSL 3. testssl.sh comes from there as
# well, so that every machine uses the same version.
$(TOOLS)/debian-13: tests/debian-programs.sh
	$(DOWNLOAD) tests/debian-programs.sh $@ trixie opensmtpd exim4-daemon-light testssl.sh
	touch $@

# Only Debian unstable has an LLVM as recent as the compiler's. Its tool needs that release's C library.
$(TOOLS)/bin/llvm-profdata-%:
	$(DOWNLOAD) tests/debian-programs.sh $(TOOLS)/llvm-$* sid llvm-$*
	mkdir -p $(@D)
	libraries=$(TOOLS)/llvm-$*/usr/lib/$$(uname -m)-linux-gnu; \
	printf '#!/bin/sh\nexec %s --library-path %s %s "$$@"\n' $$libraries/ld-linux-*.so.* $$libraries \
	  $(TOOLS)/llvm-$*/usr/lib/llvm-$*/bin/llvm-profdata > $@
	chmod +x $@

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
	  mkdir -p $(@D) && $(DOWNLOAD) npm install --silent --no-audit --no-fund --prefix $(@D) \
	    smtp-server@$(SMTP_SERVER_VERSION) nodemailer@$(NODEMAILER_VERSION) && touch $@; \
	else echo "Node.js with npm is missing: the test with nodemailer is skipped"; fi

$(BROWSER_STAMP):
	@if command -v npm >/dev/null; then \
	  mkdir -p $(@D) && $(DOWNLOAD) npm install --silent --no-audit --no-fund --prefix $(@D) \
	    $(BROWSER_MODULES) && touch $@; \
	else echo "Node.js with npm is missing: the browser test of the console is skipped"; fi

$(VENV)/dkimpy-$(DKIMPY_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet "dkimpy[ed25519]==$(DKIMPY_VERSION)"
	touch $@

# In an environment of its own, because it and sslyze constrain the version of cryptography.
$(TOOLS)/checkdmarc/$(CHECKDMARC_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	$(DOWNLOAD) $(@D)/bin/pip install --quiet checkdmarc==$(CHECKDMARC_VERSION)
	touch $@

# Debian has no Helm. It comes from conda-forge if micromamba is installed; otherwise the tests use
# the helm on the PATH.
$(TOOLS)/helm-$(HELM_VERSION):
	@if command -v micromamba >/dev/null; then \
	  rm -rf $@.tmp; mkdir -p $(TOOLS); \
	  $(DOWNLOAD) micromamba create --quiet --yes --prefix $@.tmp --override-channels --channel conda-forge \
	    kubernetes-helm=$(HELM_VERSION); \
	  install -D $@.tmp/bin/helm $(TOOLS)/bin/helm; rm -rf $@.tmp; touch $@; \
	elif ! command -v helm >/dev/null; then \
	  echo "Helm and micromamba are missing: the tests of the Helm chart are skipped"; fi

# In an environment of its own, so that it does not constrain the libraries of schemathesis.
$(TOOLS)/kubernetes-validate/$(KUBERNETES_VALIDATE_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	python3 -m venv $(@D)
	$(DOWNLOAD) $(@D)/bin/pip install --quiet kubernetes-validate==$(KUBERNETES_VALIDATE_VERSION)
	touch $@

$(VENV)/grpcio-$(GRPCIO_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet grpcio-reflection==$(GRPCIO_VERSION)
	touch $@

$(VENV)/sparkpost-$(SPARKPOST_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet sparkpost==$(SPARKPOST_VERSION)
	touch $@

$(VENV)/anymail-$(ANYMAIL_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet django-anymail==$(ANYMAIL_VERSION) Django==$(DJANGO_VERSION)
	touch $@

$(VENV)/standardwebhooks-$(STANDARDWEBHOOKS_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet standardwebhooks==$(STANDARDWEBHOOKS_VERSION)
	touch $@

$(VENV)/schemathesis-$(SCHEMATHESIS_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet schemathesis==$(SCHEMATHESIS_VERSION)
	touch $@

$(VENV)/openapi-python-client-$(OPENAPI_CLIENT_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet openapi-python-client==$(OPENAPI_CLIENT_VERSION)
	touch $@

$(VENV)/ruff-$(RUFF_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet ruff==$(RUFF_VERSION)
	touch $@

$(VENV)/mypy-$(MYPY_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet mypy==$(MYPY_VERSION) types-PyYAML
	touch $@

$(VENV)/codespell-$(CODESPELL_VERSION): | $(VENV)/aiosmtpd-$(AIOSMTPD_VERSION)
	$(DOWNLOAD) $(VENV)/bin/pip install --quiet codespell==$(CODESPELL_VERSION)
	touch $@

# In an environment of its own, so that `make docs` needs none of the tools of the tests.
$(MKDOCS_STAMP):
	@$(call install,python3 python3-venv)
	python3 -m venv $(@D)
	$(DOWNLOAD) $(@D)/bin/pip install --quiet mkdocs==$(MKDOCS_VERSION) mkdocs-material==$(MKDOCS_MATERIAL_VERSION) \
	  Markdown==$(MARKDOWN_VERSION) pymdown-extensions==$(PYMDOWN_VERSION)
	touch $@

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
	cd $(PEERS)/haraka && $(DOWNLOAD) npm install --silent --no-audit --no-fund --omit=optional --omit=dev \
	  --no-save Haraka@$(HARAKA_VERSION) haraka-plugin-dkim@$(HARAKA_DKIM_VERSION)
	touch $@

# Its packages and Postfix's exclude each other, so they are unpacked instead of installed.
$(PEERS)/exim/usr/sbin/exim4:
	mkdir -p $(PEERS)/exim.tmp
	cd $(PEERS)/exim.tmp && apt-get download -qq exim4-daemon-light libidn12
	for package in $(PEERS)/exim.tmp/*.deb; do dpkg -x $$package $(PEERS)/exim; done
	chmod u-s $@
	rm -rf $(PEERS)/exim.tmp
