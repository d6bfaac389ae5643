# The linters, the test build and the selection of tests for `make check` and `make test`.

# Every build for tests has the same features, so that no crate is compiled twice.
TEST_BUILD := --workspace --features convoy-node/next-format

.PHONY: build-tests
build-tests: setup-build
	$(PROGRESS) cargo build $(TEST_BUILD) --all-targets $(CARGO_ARGS)

# Most tests wait, so more of them run at a time than there are cores. The variables that would
# redirect a program under test are removed. An error's backtrace would only show the test runner.
NEXTEST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc) + 1)))
NEXTEST = env $(addprefix -u ,MTACTL_SOCKET MTACTL_NODE MTACTL_CREDENTIALS MTAD_JOIN MTAD_TOKEN) \
  NEXTEST_TEST_THREADS=$(NEXTEST_TEST_THREADS) no_proxy='*' RUST_LIB_BACKTRACE=0 \
  PATH="$(VENV)/bin:$(TOOLS)/bin:$$PATH" cargo nextest run $(TEST_BUILD)
FUZZ_TARGETS = $$(grep -c '^fn fuzz_' tests/tests/fuzz.rs)

# The tests that start no mtad, except the two simulations that compute for minutes.
SIMULATIONS := test(/^limits::tests::model::/) | test(every_row_is_written_once_through_crashes)
QUICK_TESTS := (not package(convoy-tests) | kind(lib) | binary(fuzz) \
  | test(/^(arbitrary_input|documents|layers|protoc|scripts|tidy|transcripts)::/)) - ($(SIMULATIONS)) \
  - (package(convoy-interfaces) & test(/^namespace_tests::/))
# These tests start no nodes that compete for the cores, so more of them run at a time. Their files
# are in memory if /dev/shm has 4 GiB free and allows programs; `make test` uses the disk.
check quick: NEXTEST_TEST_THREADS = $(shell echo $$((4 * $$(nproc) + 1)))
IN_MEMORY = $(shell findmnt --bytes --noheadings --output AVAIL,OPTIONS /dev/shm 2>/dev/null \
  | awk '$$1 > 4294967296 && !/noexec/ { print "TMPDIR=/dev/shm"; exit }')

# A test fails when the machine lacks what it needs. `make test` leaves these out instead, and
# nextest lists them as skipped.
NEED_NAMESPACES := test(/^(egress|dane_postfix|kubernetes::listeners)::/) | test(a_leader_without_a_majority_accepts) \
  | (binary(cluster) & test(/^(floating|half_broken|maintenance)::/)) | test(/^address_service::the_service_/) \
  | (package(convoy-interfaces) & test(/^namespace_tests::/)) \
  | test(/^interoperation::(exim|opensmtpd)_/) | test(/^bench::nodes_on_other_machines_/)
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

.PHONY: lint
lint: setup-lint check-scripts docs ## run the formatter's check and the linters
	cargo fmt --all -- --check
	$(VENV)/bin/codespell
	$(VENV)/bin/ruff check --quiet --no-cache
	$(VENV)/bin/mypy --strict --no-error-summary --cache-dir $(CACHE)/mypy tests/containers
	$(VENV)/bin/mypy --strict --no-error-summary --cache-dir $(CACHE)/mypy-site \
	  --python-executable $(MKDOCS)/bin/python deploy/site
	shellcheck $(SHELL_SCRIPTS)
	$(PROGRESS) cargo clippy --quiet $(TEST_BUILD) --all-targets -- -D warnings
	$(TOOLS)/bin/cargo-deny --log-level error check bans licenses sources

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
