# The targets that run the programs of earlier releases. RELEASES=COMMIT selects one release.
#
# The programs are built into $(RELEASED)/COMMIT unless they are already there. RELEASED=DIR may
# also name a directory with the mtad and mtactl of one release, and then selects that release.
LAST_RELEASE := 57e3dcac
RELEASED ?= $(CACHE)/released
ifeq ($(wildcard $(RELEASED)/mtad),)
RELEASES := ad9c135 a9beaba4 5d97e881 f4054414 17935785 $(LAST_RELEASE)
RELEASED_DIRECTORY := $(RELEASED)/%
else
# Two releases print the version 0.1.0, so the newest format identifies a release.
RELEASE_OF_FORMAT_1 := ad9c135
RELEASE_OF_FORMAT_2 := a9beaba4
RELEASE_OF_FORMAT_3 := 5d97e881
RELEASE_OF_FORMAT_4 := f4054414
RELEASE_OF_FORMAT_5 := 17935785
RELEASE_OF_FORMAT_6 := 57e3dcac
RELEASED_FORMAT := $(lastword $(shell $(RELEASED)/mtad --version | grep '^reads format'))
RELEASES := $(or $(RELEASE_OF_FORMAT_$(RELEASED_FORMAT)),$(error $(RELEASED)/mtad is of no release))
RELEASED_DIRECTORY := $(RELEASED)
endif
RELEASED_PROGRAMS := $(patsubst %,$(RELEASED_DIRECTORY)/mtad,$(RELEASES))

# Runs the ignored tests that match $(2) with the programs of the release $(1).
define test-release
CONVOY_RELEASED=$(abspath $(subst %,$(1),$(RELEASED_DIRECTORY))) \
  cargo test $(TEST_BUILD) --test releases -- --ignored --nocapture $(2)

endef

.PHONY: upgrade-test
upgrade-test: build-tests $(subst %,$(LAST_RELEASE),$(RELEASED_DIRECTORY))/mtad ## upgrade three nodes of the last release to this tree under load
	$(call test-release,$(LAST_RELEASE),upgrade::)

# The name of a release's module has _ before a leading digit.
.PHONY: released-spool
released-spool: build-tests $(RELEASED_PROGRAMS) ## rewrite the spools, backups and mail exports of each release
	$(foreach release,$(RELEASES),$(call test-release,$(release),spool::$(release):: spool::_$(release)::))

.PHONY: released-schemas
released-schemas: ## rewrite the descriptors of the schemas of the last release
	@$(call install,git protobuf-compiler)
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT \
	  && git archive $(LAST_RELEASE):proto convoy | tar --extract --directory "$$source" \
	  && cd "$$source" && protoc --descriptor_set_out=$(CURDIR)/tests/fixtures/schemas-$(LAST_RELEASE).bin \
	  $$(LC_ALL=C ls convoy/*.proto)

# This tree is built first, so that the release finds its dependencies compiled.
$(RELEASED)/%/mtad: | setup-build build-tests
	@$(call install,git jq)
	tests/build-release.sh $* $(@D)

# For make bench COMPARE=COMMIT. Make prefers this rule to the one above, because its stem is shorter.
$(RELEASED)/%-optimised/mtad: | optimised
	@$(call install,git jq)
	tests/build-release.sh --optimised $* $(@D)
