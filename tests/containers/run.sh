#!/bin/bash
# Runs the scenarios named in the arguments, or all, for `make test-containers`. Its variables are
# described in docs/development/testing.md.
set -euo pipefail
cd "$(dirname "$0")/../.."
export LAB=${LAB:-${XDG_CACHE_HOME:-$HOME/.cache}/convoy/lab}
export PYTHONDONTWRITEBYTECODE=1
lab=tests/containers/lab/lab.sh
PREVIOUS_COMMIT=${PREVIOUS_COMMIT:?}

fail() {
    echo "$*" >&2
    exit 2
}

# Copies what the scenarios read into the directory $1.
stage() {
    rm -rf "$1"
    mkdir -p "$1"/{logs,previous,tree}
    cp -r --parents deploy docs/how-to tests/containers "$1/tree/"
    git archive "$PREVIOUS_COMMIT" deploy docs '*.md' | tar --extract --directory "$1/previous"
    echo "the logs are in $1/logs"
}

in_existing_cluster() {
    local work=$LAB/existing
    [ -f "$CLUSTER" ] || fail "CLUSTER must be a kubeconfig file"
    [[ ${IMAGE-} =~ ^[^@]+:[^/]+$ ]] || fail "CLUSTER needs IMAGE=REPOSITORY:TAG"
    stage "$work"
    KUBECONFIG=$(realpath "$CLUSTER") "$PYTHON" "$work/tree/tests/containers/main.py" \
        --work "$work" --image "$IMAGE" --previous-image "${PREVIOUS_IMAGE-}" "$@"
}

in_lab() {
    local work=$LAB/root/work repository=registry.example.org/convoy
    [ -n "${KEEP-}" ] || trap '$lab down' EXIT
    $lab prepare
    stage "$work"
    if [ -n "${COMPILE-}" ]; then
        $lab compile current .
    else
        $lab image current . "${PROGRAMS:?}"
    fi
    $lab image previous "$work/previous" "${PREVIOUS_PROGRAMS:?}"
    $lab up
    $lab run python3 -B -u /work/tree/tests/containers/main.py --lab --work /work \
        --image $repository:current --previous-image $repository:previous "$@"
}

# A misspelt name fails before anything is built.
PYTHON=${PYTHON:-python3}
"$PYTHON" tests/containers/main.py --list "$@"
[ -z "${LIST-}" ] || exit 0

mkdir -p "$LAB"
exec 9> "$LAB/lock"
flock --nonblock 9 || fail "another run is using $LAB"
options=(--python-image "${PYTHON_IMAGE:-docker.io/library/python:3-slim}" --jobs "${JOBS:-2}")
[ -z "${KEEP-}" ] || options+=(--keep)
if [ -n "${CLUSTER-}" ]; then
    in_existing_cluster "${options[@]}" "$@"
else
    [ -z "${IMAGE-}" ] || fail "IMAGE needs CLUSTER"
    in_lab "${options[@]}" "$@"
fi
