#!/bin/bash
# A lab with Kubernetes on three machines and with Docker, which needs no image registry. It has a
# Debian root, namespaces and cgroups of its own, and no route to the outside. It needs root,
# cgroups version 1, overlayfs, mmdebstrap and micromamba. Its files are in the directory LAB.
#
#   lab.sh prepare                  install the tools and make the base images, unless that is done
#   lab.sh image TAG TREE PROGRAMS  build TREE's Containerfile, with PROGRAMS for its build stage
#   lab.sh compile TAG TREE         build TREE's Containerfile with its build stage
#   lab.sh up                       start what is not running, load new images, free used volumes
#   lab.sh run COMMAND...           run a command in the lab, such as kubectl, helm or docker
#   lab.sh down                     stop the lab and delete its state, but keep tools and images
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/containers/lab/common.sh
. "$here/common.sh"

LAB=$(realpath -m "${LAB:-${XDG_CACHE_HOME:-$HOME/.cache}/convoy/lab}")
root=$LAB/root
KUBERNETES_VERSION=1.34.3
PACKAGES=(buildah ca-certificates catatonit conntrack containerd containernetworking-plugins
    docker-cli docker-compose docker.io etcd-server iproute2 iptables netavark openssl procps
    python3 python3-yaml runc)

install_scripts() {
    mkdir -p "$root/lab"
    install "$here"/*.sh "$root/lab/"
}

online() {
    install_scripts
    unshare --mount --pid --fork --kill-child "$here/root.sh" "$root" online "$@"
}

# debian SUITE FILE [OPTION...]
debian() {
    unshare --mount mmdebstrap --quiet --variant=minbase --format=tar "${@:3}" \
        --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man}'/*' "$1" "$2"
}

install_tools() {
    local prefix=$LAB/conda program
    micromamba create --quiet --yes --root-prefix "$prefix" --name tools --override-channels \
        --channel conda-forge kubernetes-{client,node,server}=$KUBERNETES_VERSION \
        kubernetes-helm=4 coredns
    for program in kube{ctl,let,-apiserver,-controller-manager,-proxy,-scheduler} helm coredns; do
        install "$prefix/envs/tools/bin/$program" "$root/usr/local/bin/"
    done
    rm -rf "$prefix"
}

prepare() {
    local recipe="$KUBERNETES_VERSION ${PACKAGES[*]}"
    [ "$(cat "$LAB/prepared" 2> /dev/null)" != "$recipe" ] || return 0
    command -v micromamba > /dev/null || fail "micromamba is missing"
    echo "preparing the lab in $LAB"
    down
    rm -rf --one-file-system "$root"
    mkdir -p "$root"/{build,images}
    debian trixie "$root/build/debian.tar"
    tar --extract --directory "$root" --file "$root/build/debian.tar"
    install_tools
    online /lab/images.sh packages "${PACKAGES[@]}"
    online /lab/images.sh bases
    echo "$recipe" > "$LAB/prepared"
}

image() {
    local tag=$1 tree=$2 programs=$3 context=$root/build/context inputs program
    local manual=$tree/deploy/release/manual sources=("$tree/deploy/container")
    sources+=("$manual" "$tree"/{docs,*.md,deploy/systemd/README.md})
    inputs=$(find "${sources[@]}" -type f -print0 | sort -z |
        xargs -0 cat "$programs"/{mtad,mtactl} | cksum)
    [ "$(cat "$root/images/$tag.inputs" 2> /dev/null)" != "$inputs" ] || return 0
    echo "building the image $tag from $programs"
    rm -rf "$context"
    mkdir -p "$context"/{tree/deploy,stage/out/doc}
    cp -r "$tree/deploy/container" "$context/tree/deploy/"
    cp "$here/../../../LICENSE" "$context/stage/out/doc/"
    "$manual" "$context/stage/out/doc"
    for program in mtad mtactl; do
        "$here/../../../deploy/release/strip" "$programs/$program" "$context/stage/out/$program"
    done
    online /lab/images.sh convoy "$tag" --build-context build=/build/context/stage
    echo "$inputs" > "$root/images/$tag.inputs"
}

# The base of the build stage is made from Debian and this machine's Rust toolchain.
compile() {
    local tag=$1 tree=$2 context=$root/build/context base sysroot
    base=$(awk '$1 == "FROM" && $4 == "build" { print $2 }' "$tree/deploy/container/Containerfile")
    sysroot=$(cd "$tree" && rustc --print sysroot)
    echo "building the image $tag from the sources, on a stand-in for $base"
    rm -rf "$context" "$root/images/$tag.inputs"
    mkdir -p "$context"/{tree,rust}
    git -C "$tree" ls-files -z | tar --create --directory "$tree" --null --files-from - |
        tar --extract --directory "$context/tree"
    cp -r "$sysroot"/{bin,lib} "$context/rust/"
    # deploy/notices needs this file, which is a part of the component rustc.
    install -D -t "$context/rust/share/doc/rust" "$sysroot/share/doc/rust/COPYRIGHT-library.html"
    cp "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$context/rust/authorities.pem"
    debian "${base##*-}" "$context/debian.tar" --include=build-essential,ca-certificates,git,python3
    online /lab/images.sh compile "$tag" "$base"
}

run() {
    in_sandbox "$LAB" env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 \
        TERM="${TERM:-dumb}" KUBECONFIG=/state/kubeconfig "$@"
}

up() {
    [ -e /sys/fs/cgroup/memory/cgroup.procs ] || fail "this machine lacks cgroups version 1"
    [ -e "$LAB/prepared" ] || fail "run prepare first"
    install_scripts
    if ! first_process "$LAB" > /dev/null || [ ! -e "$root/state/started" ]; then
        down
        mkdir -p "$root/state/log"
        create_cgroups "convoy-lab-$$" > "$LAB/cgroups"
        # By default, all of the lab would get as much of a busy CPU as one process outside it.
        echo 8192 > "$(grep '^/sys/fs/cgroup/cpu/' "$LAB/cgroups")/cpu.shares"
        start_sandbox "$LAB" unshare --mount --net --pid --ipc --uts --cgroup --fork --kill-child \
            "$here/root.sh" "$root" isolated /lab/services.sh init
        await 60 test -e "$root/state/network"
        run /lab/services.sh start
    fi
    run /lab/services.sh refresh
}

down() {
    local first cgroup
    # All processes of a PID namespace end with its first, and the mounts and networks with them.
    if first=$(first_process "$LAB"); then kill -KILL "$first"; fi
    if [ -e "$LAB/cgroups" ]; then
        while read -r cgroup; do
            [ ! -d "$cgroup" ] || await 120 find "$cgroup" -depth -type d -delete
        done < "$LAB/cgroups"
    fi
    rm -rf --one-file-system "$LAB"/{pid,cgroups} "$root/state"
}

case ${1-} in
    prepare | image | compile | up | run | down)
        [ "$(id -u)" = 0 ] || fail "the lab needs root"
        "$@"
        ;;
    *)
        sed -n '2,/^set /s/^# \?//p' "$0" >&2
        exit 2
        ;;
esac
