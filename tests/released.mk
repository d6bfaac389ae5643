# The targets that run the programs of earlier releases. RELEASES=COMMIT selects one release.
#
# The programs are built into $(RELEASED)/COMMIT unless they are already there. RELEASED=DIR may
# also name a directory with the mtad and mtactl of one release, and then selects that release.
RELEASED ?= $(CACHE)/released
ifeq ($(wildcard $(RELEASED)/mtad),)
RELEASES := ad9c135 a9beaba4
RELEASED_DIRECTORY := $(RELEASED)/%
else
# Both releases print the version 0.1.0, but ad9c135 reads only one format.
RELEASES := $(if $(shell $(RELEASED)/mtad --version | grep -x 'reads format 1'),ad9c135,a9beaba4)
RELEASED_DIRECTORY := $(RELEASED)
endif
RELEASED_PROGRAMS := $(patsubst %,$(RELEASED_DIRECTORY)/mtad,$(RELEASES))

# Runs the ignored tests of the module $(1) for each release.
define test-releases
$(foreach release,$(RELEASES),
CONVOY_RELEASED=$(abspath $(subst %,$(release),$(RELEASED_DIRECTORY))) \
  cargo test $(TEST_BUILD) --test released -- --ignored --nocapture $(1)::$(release)::)
endef

.PHONY: upgrade-test
upgrade-test: build-tests $(RELEASED_PROGRAMS) ## upgrade three nodes of each release to this tree under load
	$(call test-releases,upgrade)

.PHONY: released-spool
released-spool: build-tests $(RELEASED_PROGRAMS) ## rewrite the test spool of each release
	$(call test-releases,spool)

# This tree is built first, so that the release finds its dependencies compiled.
$(RELEASED)/%/mtad: | setup-build build-tests
	@$(call install,git jq)
	tests/build-release.sh $* $(@D)
