# The test of the image, the Helm chart, the Kustomize files and the Compose file.

PREVIOUS_COMMIT := $(LAST_RELEASE)
PREVIOUS_PROGRAMS ?= $(CACHE)/released/$(PREVIOUS_COMMIT)

# These variables count only on the command line. In the environment, they may mean something else.
argument = $(if $(filter command line,$(origin $(1))),$($(1)))
CONTAINER_OPTIONS := CLUSTER COMPILE IMAGE JOBS KEEP LIST PREVIOUS_IMAGE PYTHON_IMAGE
NEEDS_LAB := $(if $(call argument,CLUSTER)$(call argument,LIST),,yes)
NEEDS_BUILD := $(if $(call argument,PROGRAMS)$(call argument,COMPILE),,$(NEEDS_LAB))
NEEDS_PREVIOUS := $(if $(wildcard $(PREVIOUS_PROGRAMS)/mtad),,$(NEEDS_LAB))

.PHONY: test-containers setup-containers
setup-containers: $(if $(NEEDS_PREVIOUS),$(PREVIOUS_PROGRAMS)/mtad) $(if $(NEEDS_BUILD),shipped)
	@$(call install,git python3 python3-yaml $(if $(NEEDS_LAB),binutils mmdebstrap procps))

test-containers: setup-containers ## run the manual's commands in Kubernetes and Docker
	@$(foreach name,$(CONTAINER_OPTIONS),$(name)='$(call argument,$(name))') \
	  PROGRAMS='$(or $(call argument,PROGRAMS),$(OPTIMISED))' PYTHON=/usr/bin/python3 \
	  PREVIOUS_COMMIT=$(PREVIOUS_COMMIT) PREVIOUS_PROGRAMS='$(PREVIOUS_PROGRAMS)' \
	  tests/containers/run.sh $(SCENARIOS)
