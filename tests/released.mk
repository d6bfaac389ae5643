# The targets that run the programs of earlier releases. RELEASES=COMMIT selects one release.
#
# The programs are built into $(RELEASED)/COMMIT unless they are already there. RELEASED=DIR may
# also name a directory with the mtad and mtactl of one release, and then selects that release.
RELEASED ?= $(CACHE)/released
ifeq ($(wildcard $(RELEASED)/mtad),)
RELEASES := ad9c135 a9beaba4 5d97e881 f4054414 17935785
RELEASED_DIRECTORY := $(RELEASED)/%
else
# Two releases print the version 0.1.0, so the newest format identifies a release.
RELEASE_OF_FORMAT_1 := ad9c135
RELEASE_OF_FORMAT_2 := a9beaba4
RELEASE_OF_FORMAT_3 := 5d97e881
RELEASE_OF_FORMAT_4 := f4054414
RELEASE_OF_FORMAT_5 := 17935785
RELEASED_FORMAT := $(lastword $(shell $(RELEASED)/mtad --version | grep '^reads format'))
RELEASES := $(or $(RELEASE_OF_FORMAT_$(RELEASED_FORMAT)),$(error $(RELEASED)/mtad is of no release))
RELEASED_DIRECTORY := $(RELEASED)
endif
RELEASED_PROGRAMS := $(patsubst %,$(RELEASED_DIRECTORY)/mtad,$(RELEASES))

# Runs the ignored tests of the module $(1) for each release. The name of a release's module has _
# before a leading digit.
define test-releases
$(foreach release,$(RELEASES),
CONVOY_RELEASED=$(abspath $(subst %,$(release),$(RELEASED_DIRECTORY))) \
  cargo test $(TEST_BUILD) --test released -- --ignored --nocapture \
  $(1)::$(release):: $(1)::_$(release)::)
endef

.PHONY: upgrade-test
upgrade-test: build-tests $(RELEASED_PROGRAMS) ## upgrade three nodes of each release to this tree under load
	$(call test-releases,upgrade)

.PHONY: released-spool
released-spool: build-tests $(RELEASED_PROGRAMS) ## rewrite the test spool of each release
	$(call test-releases,spool)

# The descriptors of the earlier releases are in proto/released.bin.
.PHONY: released-schemas
released-schemas: ## rewrite the descriptors of the schemas of the releases since 0.3.0
	@$(call install,git protobuf-compiler)
	for release in $(filter-out ad9c135 a9beaba4,$(RELEASES)); do ( \
	  source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT \
	  && git archive $$release:proto convoy | tar --extract --directory "$$source" \
	  && cd "$$source" && protoc --descriptor_set_out=$(CURDIR)/tests/fixtures/schemas-$$release.bin \
	  $$(LC_ALL=C ls convoy/*.proto) ); done

# This tree is built first, so that the release finds its dependencies compiled.
$(RELEASED)/%/mtad: | setup-build build-tests
	@$(call install,git jq)
	tests/build-release.sh $* $(@D)

# For make bench COMPARE=COMMIT. Make prefers this rule to the one above, because its stem is shorter.
$(RELEASED)/%-optimised/mtad: | optimised
	@$(call install,git jq)
	tests/build-release.sh --optimised $* $(@D)
