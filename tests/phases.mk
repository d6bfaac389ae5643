# The phases of `make test`, `make test-long` and `make test-external`. They run one after the other,
# so that no test that computes or syncs competes with a cluster. Each test is in exactly one phase.

# These tests mainly exercise other programs.
TESTS_external-clusters := (binary(cluster) & test(/^console::/)) | (binary(tutorial) & test(/^clean_machines_/))
TESTS_external := package(convoy-tests) & test(/^(packages|prometheus|kubernetes|rest_api)::/) \
  | test(/^inbound_tls::(testssl|sslyze)_/) | test(/^interoperation::(exim|opensmtpd|nodemailer)_/) \
  | test(/^notifications::alertmanager_/) \
  | test(/^migration::postfix_/) | test(=preflight::dmarc_results_agree_with_mail_dmarc_and_checkdmarc)
EXTERNAL := ($(TESTS_external-clusters)) | ($(TESTS_external))

# The tests that start no mtad.
WITHOUT_MTAD := not package(convoy-tests) | kind(lib) | binary(fuzz) \
  | test(/^(arbitrary_input|documents|layers|protoc|scripts|tidy|transcripts)::/)
# These start mtad, but in virtual time.
SIMULATED_CLUSTERS := (package(convoy-tests) & test(/^(simulation::tests|simulated)::|_in_virtual_time/))
# Several nodes in real time, as processes or within one.
CLUSTERS := (binary(cluster) | (binary(repository) & test(/^(bench|haproxy|playground|runbooks)::/)) \
  | (binary(repository) & test(the_scripts_make_a_cluster)) | test(/^init::three_nodes_/) \
  | (package(convoy-cluster) & test(/^(tests|in_doubt::tests)::/))) - ($(EXTERNAL)) - $(SIMULATED_CLUSTERS)
# Those that keep a cluster under load for a long time.
TESTS_load := ((binary(cluster) & test(/^(zones|upgrade|chaos|floating|full_disks|storage_faults)::/)) \
  | (binary(repository) & test(/^(runbooks|bench)::/))) & ($(CLUSTERS))
# These measure rates, so each needs the machine to itself.
TESTS_shaping := binary(cluster) & test(/^shaping::three_nodes_settle_|^sender_shaping::other_senders_keep_their_rate/)
TESTS_clusters := ($(CLUSTERS)) - ($(TESTS_load)) - ($(TESTS_shaping))
# These compute for minutes.
TESTS_simulations := test(/^limits::tests::model::/) | test(every_row_is_written_once_through_crashes) \
  | $(SIMULATED_CLUSTERS)
# Single nodes, and the store. They have their files on the disk.
TESTS_nodes := (not ($(WITHOUT_MTAD)) | package(convoy-store)) - ($(CLUSTERS)) - ($(EXTERNAL)) \
  - $(SIMULATED_CLUSTERS)
TESTS_fuzz := binary(fuzz)
TESTS_unit := not (($(CLUSTERS)) | ($(TESTS_simulations)) | ($(TESTS_nodes)) | $(TESTS_fuzz) | $(EXTERNAL))

# The tests of `make check` and `make quick`.
QUICK_TESTS := ($(WITHOUT_MTAD)) - ($(TESTS_simulations)) - (package(convoy-interfaces) & test(/^namespace_tests::/))

# Most tests wait, so more of them run at a time than there are cores.
per-core = $(shell echo $$(($(1) * $$(nproc) + 1)))
FUZZ_TARGETS = $$(grep -c '^fn fuzz_' tests/tests/fuzz.rs)
THREADS_unit = $(call per-core,4)
THREADS_nodes = $(call per-core,3)
THREADS_clusters = $(call per-core,3)
THREADS_simulations = $(call per-core,1)
THREADS_load = 3
THREADS_shaping = 1
THREADS_fuzz = $(FUZZ_TARGETS)
THREADS_external-clusters = 1
THREADS_external = $(call per-core,2)

# Files go into /dev/shm if that has 4 GiB free and allows programs.
IN_MEMORY = $(shell findmnt --bytes --noheadings --output AVAIL,OPTIONS /dev/shm 2>/dev/null \
  | awk '$$1 > 4294967296 && !/noexec/ { print "TMPDIR=/dev/shm"; exit }')
ENVIRONMENT_unit = $(IN_MEMORY)
ENVIRONMENT_clusters = $(IN_MEMORY)
ENVIRONMENT_simulations = $(IN_MEMORY)
ENVIRONMENT_load = $(IN_MEMORY)
ENVIRONMENT_shaping = $(IN_MEMORY)
# The seed is fixed, so that a failure can be reproduced.
ENVIRONMENT_fuzz = CONVOY_FUZZ_SECONDS=60

# Runs nextest with the threads of the phase $(1). The variables that would redirect a program under
# test are removed. An error's backtrace would only show the test runner.
nextest = env $(addprefix -u ,MTACTL_SOCKET MTACTL_NODE MTACTL_CREDENTIALS MTAD_JOIN MTAD_TOKEN) \
  NEXTEST_TEST_THREADS=$(or $(NEXTEST_TEST_THREADS),$(THREADS_$(1))) no_proxy='*' RUST_LIB_BACKTRACE=0 \
  PATH="$(VENV)/bin:$(TOOLS)/bin:$$PATH" cargo nextest run $(TEST_BUILD)

# A test fails when the machine lacks what it needs. The phases leave these out instead.
NEED_NAMESPACES := test(/^(egress|dane_postfix|haproxy|kubernetes::listeners)::/) \
  | (binary(cluster) & test(/^floating::/)) | test(/^address_service::the_service_/) \
  | (package(convoy-interfaces) & test(/^namespace_tests::/)) \
  | test(/^interoperation::(exim|opensmtpd)_/) | test(/^bench::(nodes_on_other_machines|the_internet)_/) \
  | test(/^crash::crash_images_/) | $(SIMULATED_CLUSTERS)
NEED_NODE := binary(cluster) & test(/^console::/) | test(/^interoperation::nodemailer_/)
NEED_HELM := test(/^kubernetes::helm_/)
NEED_MACHINES := binary(tutorial) & test(/^clean_machines_/)
CANNOT_RUN = none() $(shell unshare --mount --net true 2>/dev/null || echo '| $(NEED_NAMESPACES)') \
  $(shell [ -x $(TOOLS)/bin/helm ] || command -v helm >/dev/null || echo '| ($(NEED_HELM))') \
  $(shell tests/machine.sh --check 2>/dev/null || echo '| ($(NEED_MACHINES))') \
  $(shell command -v npm >/dev/null || echo '| ($(NEED_NODE))')

# Runs the phases $(1), or those of them in PHASES, also after one has failed. Then lists the tests
# that cannot run on this machine.
chosen = $(or $(filter $(or $(PHASES),%),$(1)),$(error PHASES must name some of: $(1)))
define run-phases
cannot='$(CANNOT_RUN)'; failed=; \
$(foreach phase,$(call chosen,$(1)),echo "=== phase $(phase)"; \
  $(ENVIRONMENT_$(phase)) $(call nextest,$(phase)) --profile $(phase) --no-tests warn \
    -E '($(TESTS_$(phase)))'" - ($$cannot)" || failed="$$failed $(phase)";) \
PATH="$(TOOLS)/bin:$$PATH" cargo nextest list $(TEST_BUILD) --cargo-quiet --message-format oneline \
  -E '(none()$(foreach phase,$(call chosen,$(1)), | ($(TESTS_$(phase)))))'" & ($$cannot)" \
  | sed 's/^/SKIP, cannot run on this machine: /'; \
[ -z "$$failed" ] || { echo "these phases have failed:$$failed" >&2; exit 1; }; \
echo "all phases have passed"
endef
