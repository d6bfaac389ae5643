# The builds and staging steps that the targets of the Makefile share.

# Its wrapper of the C++ compiler shortens the build of RocksDB.
export PATH := $(CURDIR)/deploy/unity:$(PATH)

# Builds the targets in $(1), with the features of the whole workspace so that builds share their
# dependencies. Further options go into CARGO_ARGS: make demo CARGO_ARGS=--timings
# These programs are for trying Convoy out, so they do without jemalloc, debug information and the
# data for incremental builds.
build = $(PROGRESS) CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
  cargo build --workspace --no-default-features $(1) $(CARGO_ARGS)
# Lets deploy/unity/c++ report the progress of RocksDB.
PROGRESS := CONVOY_PROGRESS=1 9>&2

.PHONY: build
build: setup-build
	$(call build)

# The programs as they are shipped.
OPTIMISED := $(CARGO_TARGET_DIR)/optimised
# Clones share the build directory, so a test program that Cargo does not start must be told which
# clone's files to read.
IN_THIS_CLONE := CARGO_MANIFEST_DIR="$(CURDIR)/tests"
# The LLVM version of the compiler, which the LLVM tools must match.
LLVM = $(shell rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')

# Builds the programs $(1) into $(OPTIMISED). Without --workspace, Cargo would choose other features
# for some libraries: it would compile them again, and the PGO profile would miss their symbols.
define optimise
$(PROGRESS) deploy/profile/build --workspace $(addprefix --bin ,$(1))
mkdir -p $(OPTIMISED)
install $(addprefix $(CARGO_TARGET_DIR)/release/,$(1)) $(OPTIMISED)
endef

.PHONY: shipped optimised
shipped: setup-build
	$(call optimise,mtad mtactl)

optimised: setup-build
	$(call optimise,mtad mtactl bench chaos simulate)

# The stripped programs and the files that are installed with them.
STAGE := $(CACHE)/stage
.PHONY: stage
stage: shipped
	rm -rf $(STAGE)
	deploy/release/stage $(OPTIMISED) $(STAGE)

# Installs the files below the directory $(1) into $(2), with sudo if necessary.
define install-tree
root=""; at=$(2); mkdir -p $$at 2>/dev/null && [ -w $$at ] || root="sudo"; \
find $(1) -type f -printf '%m %P\n' | while read -r mode file; do \
  $$root install -D -m $$mode $(1)/$$file $$at/$$file; \
done
endef

# Writes the manual pages of the programs in $(1).
define manual
mkdir -p $(CACHE)/man
$(1)/mtad --manual conf > $(CACHE)/man/mtad.conf.5
$(1)/mtad --manual program > $(CACHE)/man/mtad.8
$(1)/mtactl man > $(CACHE)/man/mtactl.1
endef

# A self-signed certificate for trying things out.
run/smtp-cert.pem:
	@$(call install,openssl)
	mkdir -p run
	umask 077; openssl req -x509 -newkey rsa:3072 -nodes -days 365 -subj /CN=localhost \
	  -addext subjectAltName=DNS:localhost,DNS:localhost.localdomain,IP:127.0.0.1,IP:::1 \
	  -keyout run/smtp-key.tmp -out run/smtp-cert.tmp 2>/dev/null
	cat run/smtp-cert.tmp run/smtp-key.tmp > $@.tmp && chmod 600 $@.tmp
	rm run/smtp-cert.tmp run/smtp-key.tmp && mv $@.tmp $@
