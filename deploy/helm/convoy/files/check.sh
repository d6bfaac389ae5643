#!/bin/sh
# Runs before Helm changes a release, and fails if the change would harm the cluster.
#
#   CHECK_NAME      the StatefulSet
#   CHECK_DOMAIN    the DNS domain of its pods
#   CHECK_REPLICAS  the new number of pods
#   CHECK_TEMPLATE  the hash of the new pod template
#   CHECK_CONFIG    the new node-local configuration; not checked if it does not exist
#   CHECK_SHARED    the new shared configuration; likewise
#   CHECK_RUN       a directory for temporary files
set -eu

# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
name=$CHECK_NAME

refuse() {
    echo "Nothing was changed: $*" >&2
    exit 1
}

check_configuration() {
    own=$CHECK_RUN/config
    sed "s/@HOST@/$name-0.$CHECK_DOMAIN/g" "$CHECK_CONFIG" > "$own"
    set -- --check-config "$own"
    [ ! -e "$CHECK_SHARED" ] || set -- "$@" --shared "$CHECK_SHARED"
    said=$(mtad "$@" 2>&1) && status=0 || status=$?
    printf '%s\n' "$said" | name_values "$own" "$own" \
        | name_values "$CHECK_SHARED" "$CHECK_SHARED"
    [ "$status" -ne 0 ] || return 0
    # Only a node's pod has the files on its volume.
    errors=$(printf '%s\n' "$said" | grep -E '(^|: )error: ') || true
    if printf '%s\n' "$errors" | grep -qv '/var/lib/convoy/.*No such file'; then
        refuse "the configuration has errors."
    fi
    echo "Files in /var/lib/convoy cannot be checked here, so these errors are ignored."
}

# Prints the number of each pod that is a member, according to the first pod that can tell.
members() {
    for asked in 0 1 2; do
        status=$(kubectl exec "$name-$asked" -c mtad -- mtactl --json cluster status) || true
        printf '%s\n' "$status" | grep -o "\"address\":\"$name-[0-9]*\\.$CHECK_DOMAIN:" \
            | sed "s/^\"address\":\"$name-//; s/\\..*//" | sort -nu | grep . && return 0
    done
    return 1
}

check_replicas() {
    [ "$running" -gt "$CHECK_REPLICAS" ] || return 0
    numbers=$(members) || refuse "replicas falls to $CHECK_REPLICAS, but no pod lists the members."
    stopped=
    for number in $numbers; do
        [ "$number" -lt "$CHECK_REPLICAS" ] || stopped="$stopped $name-$number"
    done
    [ -z "$stopped" ] || refuse "replicas is $CHECK_REPLICAS, which would stop members:$stopped." \
        "Run \`mtactl cluster remove\` for each, and wait until \`mtactl cluster status\` omits it."
}

field() { kubectl get "$1" "$2" --ignore-not-found -o "jsonpath=$3"; }

# A rollout starts at the highest number, and waits only for the pods that it has reached. So it is
# safe if the pods that are down come first, as in the rollback of a revision that does not start.
check_rollout() {
    template=$(field statefulset "$name" '{.metadata.annotations.convoy/template}')
    [ "$template" != "$CHECK_TEMPLATE" ] || return 0
    down=
    for number in $(seq 0 $((running < CHECK_REPLICAS ? running - 1 : CHECK_REPLICAS - 1))); do
        ready=$(field pod "$name-$number" \
            '{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status}')
        if [ "$ready" != True ]; then
            down=$name-$number
        elif [ -n "$down" ]; then
            refuse "$down is not ready, and the rollout would delete a second pod." \
                "Bring it back first. If it needs this change, see \"Roll out while a pod is down\"" \
                "in docs/how-to/kubernetes.md."
        fi
    done
}

[ ! -e "$CHECK_CONFIG" ] || check_configuration
if command -v kubectl > /dev/null; then
    running=$(field statefulset "$name" '{.spec.replicas}')
    running=${running:-0}
    check_replicas
    check_rollout
else
    echo "This image has no kubectl, so replicas and the pods are not checked."
fi
echo "The check has passed."
