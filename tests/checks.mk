# The linters and the test build.

# Every build for tests has the same features, so that no crate is compiled twice.
TEST_BUILD := --workspace --features convoy-node/next-format

.PHONY: build-tests
build-tests: setup-build
	$(PROGRESS) cargo build $(TEST_BUILD) --all-targets $(CARGO_ARGS)
	@$(RECORD_TIMES)

RECORD_TIMES = [ ! -e .git ] || python3 tests/source_times.py record $(CARGO_TARGET_DIR)
.PHONY: reuse-build
reuse-build: setup-build ## let a new clone reuse the crates that the last test build or make lint has compiled
	python3 tests/source_times.py restore $(CARGO_TARGET_DIR)

# The scripts of release 0.1.0 are not linted.
RELEASED_SCRIPTS := deploy/container/convoy-% deploy/debian/post% deploy/kubernetes/found.sh \
  deploy/notices deploy/profile/% tests/debian-programs.sh tests/relays/%
SHELL_SCRIPTS = $(filter-out $(RELEASED_SCRIPTS),$(shell \
  grep -r -l -E '^.!/(usr/)?bin/(env )?(ba)?sh$$' --exclude='*.rs' --exclude='*.md' deploy tests))

.PHONY: lint
lint: setup-lint check-scripts check-search ## run the formatter's check and the linters, and check the manual's links and search
	cargo fmt --all -- --check
	$(VENV)/bin/codespell
	$(VENV)/bin/ruff check --quiet --no-cache
	$(VENV)/bin/mypy --strict --no-error-summary --cache-dir $(CACHE)/mypy tests/containers \
	  tests/source_times.py
	$(VENV)/bin/mypy --strict --no-error-summary --cache-dir $(CACHE)/mypy-site \
	  --python-executable $(MKDOCS)/bin/python deploy/site
	shellcheck $(SHELL_SCRIPTS)
	$(PROGRESS) cargo clippy --quiet $(TEST_BUILD) --all-targets -- -D warnings
	@$(RECORD_TIMES)
	$(TOOLS)/bin/cargo-deny --log-level error check bans licenses sources

.PHONY: advisories
advisories: setup-build $(CARGO_DENY) ## check the dependencies against the RustSec database, which is fetched from GitHub
	$(TOOLS)/bin/cargo-deny check advisories

# The tools are outside the clone, so a tsconfig.json beside them extends ours.
.PHONY: check-scripts
check-scripts: $(BROWSER_STAMP) ## lint and type-check the JavaScript of the console, its test and the manual's search
ifeq ($(shell command -v npm),)
	@echo "SKIP check-scripts: Node.js with npm is missing"
else
	NODE_PATH=$(BROWSER_TOOLS)/node_modules $(BROWSER_TOOLS)/node_modules/.bin/eslint \
	  --config tests/console/eslint.config.js node/crates/console/assets tests/console deploy/site
	echo '{"extends": "$(CURDIR)/tests/console/tsconfig.json",' \
	  '"compilerOptions": {"paths": {"*": ["./node_modules/*"]}}}' > $(BROWSER_TOOLS)/tsconfig.json
	$(BROWSER_TOOLS)/node_modules/.bin/tsc --project $(BROWSER_TOOLS)
endif

.PHONY: check-search
check-search: docs ## check that the manual's search finds the right pages
ifeq ($(shell command -v node),)
	@echo "SKIP check-search: Node.js is missing"
else
	node deploy/site/check-search.js $(CACHE)/site
endif
