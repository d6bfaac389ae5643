#!/bin/sh
# Bootstraps a cluster on the first pod, pushes the shared configuration, and stores credentials in
# a Secret, with which convoy-start gets tokens for the other nodes. It may be run again at any
# time, and then renews the credentials, which are valid for 825 days.
#
#   CONVOY_POD     the first pod                                        convoy-0
#   CONVOY_SECRET  the Secret for the credentials                       convoy-join
#   CONVOY_SHARED  the shared configuration                             /scripts/cluster.conf
#   CONVOY_UPDATE  yes to push it even if the cluster already has one   no
#
# deploy/kubernetes and the Helm chart have identical copies of this file.
set -eu

pod=${CONVOY_POD:-convoy-0}
secret=${CONVOY_SECRET:-convoy-join}
shared=${CONVOY_SHARED:-/scripts/cluster.conf}
update=${CONVOY_UPDATE:-no}

if ! command -v kubectl > /dev/null; then
    echo "This image has no kubectl. Convoy's image has it since release 0.3.0." >&2
    exit 1
fi

node() { kubectl exec -i "$pod" -c mtad -- "$@"; }

until node mtactl status < /dev/null > /dev/null 2>&1; do
    sleep 2
done
history=$(node mtactl --json config history < /dev/null)
case $history in
    *'"version":[]'*)
        # This fails if an earlier run got this far. For any other cause, later commands fail too.
        node mtactl cluster init < /dev/null || true
        node mtactl config push - --comment 'first configuration' < "$shared"
        update=no
        ;;
esac
credentials=$(mktemp)
trap 'rm -f "$credentials"' EXIT
node mtactl cluster operator nodes --role admin --ttl 825d < /dev/null > "$credentials"
kubectl create secret generic "$secret" --from-file=credentials.pem="$credentials" \
    --dry-run=client -o yaml | kubectl apply --server-side --force-conflicts -f -
# This comes last because a push needs every member, and a member that has lost its disk needs the
# credentials. If a member is restarting, the push fails and Kubernetes runs the script again.
if [ "$update" = yes ]; then
    node mtactl config push - --comment 'Helm release' < "$shared"
fi
