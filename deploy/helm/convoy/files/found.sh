#!/bin/sh
# Bootstraps a cluster on the first pod, pushes the shared configuration, and stores credentials in
# a Secret, with which convoy-start gets tokens for the other nodes. It may be run again at any
# time, and then renews the credentials, which are valid for 825 days.
#
#   CONVOY_POD      the first pod                                        convoy-0
#   CONVOY_PODS     the pods that may be waiting for the credentials     convoy-1 convoy-2
#   CONVOY_SECRET   the Secret for the credentials, which must exist     convoy-join
#   CONVOY_SHARED   the shared configuration                             /scripts/cluster.conf
#   CONVOY_UPDATE   yes to push it even if the cluster already has one   no
#   CONVOY_TIMEOUT  seconds after which a failed step is not repeated    1800
#
# deploy/kubernetes and the Helm chart have identical copies of this file.
set -eu

pod=${CONVOY_POD:-convoy-0}
pods=${CONVOY_PODS-convoy-1 convoy-2}
secret=${CONVOY_SECRET:-convoy-join}
shared=${CONVOY_SHARED:-/scripts/cluster.conf}
update=${CONVOY_UPDATE:-no}

if ! command -v kubectl > /dev/null; then
    echo "This image has no kubectl. Convoy's image has it since release 0.3.0." >&2
    exit 1
fi

# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
deadline=$(($(date +%s) + ${CONVOY_TIMEOUT:-1800}))
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The first process of a container ignores signals that it does not ask for.
trap 'exit 143' TERM INT

node() { kubectl exec -i "$pod" -c mtad -- "$@"; }

# Announces a step with $1 and repeats the command after it until it succeeds, because pods restart
# during an upgrade. Logs the output of an attempt if it differs from that of the one before.
step() {
    echo "$1"
    shift
    logged=
    while :; do
        said=$("$@" 2>&1 < /dev/null) && status=0 || status=$?
        [ "$said" = "$logged" ] || printf '%s\n' "$said" | name_values "$shared" stdin
        logged=$said
        [ "$status" -ne 0 ] || return 0
        if [ "$(date +%s)" -ge "$deadline" ]; then
            echo "This step did not succeed in time." >&2
            exit 1
        fi
        sleep 2
    done
}

answers() {
    node mtactl status > /dev/null && return 0
    echo "$pod does not answer yet. If this lasts for minutes, see kubectl logs $pod."
    echo "If it waits to be let in, but the cluster's volumes are gone, the Secret $secret"
    echo "is left from an earlier cluster: uninstall, delete it, and install again."
    return 1
}

bootstrap() {
    history=$(node mtactl --json config history) || return 1
    case $history in
        *'"version":[]'*)
            # This fails if an earlier attempt got this far. For any other cause, later ones fail.
            node mtactl cluster init || true
            node mtactl config push - --comment 'first configuration' < "$shared" \
                && touch "$work/pushed"
            ;;
    esac
}

issue_credentials() {
    node mtactl cluster operator nodes --role admin --ttl 825d > "$work/credentials"
}

# A patch, unlike an apply, leaves no record by which a later apply would remove the credentials.
store_credentials() {
    printf '{"data":{"credentials.pem":"%s"}}' "$(base64 < "$work/credentials" | tr -d '\n')" \
        > "$work/patch" && kubectl patch secret "$secret" --type merge --patch-file "$work/patch"
}

push() { node mtactl config push - --force --comment 'Helm release' < "$shared"; }

step "Waiting for the node in $pod." answers
step "Bootstrapping the cluster, unless it has a configuration." bootstrap
step "Issuing credentials for joining." issue_credentials
step "Storing them in the Secret $secret." store_credentials
# The kubelet updates a mounted Secret about once a minute, or at once when the pod changes. A pod
# that does not exist yet starts with the new content.
sleep 1
for waiting in $pods; do
    kubectl annotate pod "$waiting" --overwrite "convoy/credentials=$(date +%s)" || true
done
# This comes last because a push needs every member, and a member that has lost its disk needs the
# credentials.
if [ "$update" = yes ] && [ ! -e "$work/pushed" ]; then
    step "Pushing the shared configuration, which needs every node." push
fi
echo "Done."
