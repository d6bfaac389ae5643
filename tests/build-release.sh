#!/bin/bash
# Builds mtad and mtactl of a released commit, and installs them into a directory.
#
#   tests/build-release.sh [--optimised] COMMIT DIRECTORY
#
# With --optimised, the programs are built as they were shipped, with the release's own PGO profile.
#
# The release keeps its source and the dependency versions of its Cargo.lock. It is built in this
# tree's build directory, with this tree's toolchain, profile and dependency features, so that Cargo
# reuses the dependencies that are already compiled. The script needs git and jq.
set -euo pipefail
shopt -s inherit_errexit

fail() {
    echo "$0: $*" >&2
    exit 1
}

# Prints "SECTION NAME VERSION FEATURES" for each registry package of the workspace with the
# manifest $1. SECTION is build-dependencies for a package that a build script or macro uses, because
# Cargo resolves the features of those separately.
packages() {
    cargo tree --manifest-path "$1" --locked --workspace --target "$host" --charset ascii \
        --color never --format '{p} ={f}' | awk '
        { column = match($0, /[A-Za-z[]/); $0 = substr($0, column) }
        /^\[/ { children[column] = on_host[column] || /build/; next }
        { on_host[column] = children[column] = children[column - 4] || /\(proc-macro\)/ }
        $3 ~ /^=/ {
            section = on_host[column] ? "build-dependencies" : "dependencies"
            print section, $1, substr($2, 2), substr($3, 2)
        }' | sort -u
}

# Adds an empty crate to the release's workspace. It enables this tree's features, including those
# of its tests, in each package that both use in the same version.
add_features() {
    mkdir -p "$source/features/src"
    touch "$source/features/src/lib.rs"
    {
        printf '[package]\nname = "features"\nedition = "2024"\n'
        printf '[lints.cargo]\nunused_dependencies = "allow"\n'
        awk 'NR == FNR { used[$1, $2, $3]; next }
            $4 != "" && ($1, $2, $3) in used {
                sub(/\+.*/, "", $3)
                gsub(/,/, "\", \"", $4)
                printf "[%s.p%d]\npackage = \"%s\"\nversion = \"=%s\"\n", $1, FNR, $2, $3
                printf "default-features = false\nfeatures = [\"%s\"]\n", $4
            }' "$work/release-packages" "$work/tree-packages"
    } > "$source/features/Cargo.toml"
    sed -i 's/^members = \[/&"features", /' "$source/Cargo.toml"
}

# Prints the version and the features of the package $1 in the list $2. The feature `default` only
# enables others, which are listed too.
variant() {
    awk -v name="$1" '$1 == "dependencies" && $2 == name {
        features = "," $4 ","; sub(/,default,/, ",", features); print $3, features }' "$2"
}

# Prints a Cargo configuration that replaces the build script of the package $1, which links the
# native library $2, by the script's results in this tree. Cargo would otherwise compile the library
# again whenever any dependency of the script differs, even by one feature. OUT_DIR is where the
# package finds its generated bindings.
reuse_library() {
    if [ "$(variant "$1" "$work/release-packages")" != "$(variant "$1" "$work/tree-packages")" ]; then
        echo "the release needs another version or other features of $1, so it builds its own" >&2
        return
    fi
    cargo build ${optimised:+--release} --locked --package "$1" --message-format json-render-diagnostics \
        | jq --slurp --exit-status --raw-output --arg package "#$1@" --arg table "target.$host.$2" '
            .[] | select(.reason == "build-script-executed" and (.package_id | contains($package)))
            | "[\($table)]",
              "rustc-link-lib = \(.linked_libs)",
              "rustc-link-search = \(.linked_paths)",
              "rustc-cfg = \(.cfgs)",
              (.env + [["OUT_DIR", .out_dir]] | .[] | "rustc-env.\(.[0]) = \(.[1] | tojson)")'
}

# Cargo identifies a patched dependency by its relative path and compares only modification times.
# If the release's patches differ from this tree's, they therefore need another path.
separate_patches() {
    if [ -d "$source/node/patches" ] && ! diff -r node/patches "$source/node/patches" &> /dev/null; then
        mv "$source/node/patches" "$source/node/patches-$commit"
        sed -i "s|node/patches|&-$commit|" "$source/Cargo.toml"
    fi
}

optimised=
[ "${1-}" != --optimised ] || { optimised=yes && shift; }
[ $# = 2 ] || fail "usage: $0 [--optimised] COMMIT DIRECTORY"
command -v jq > /dev/null || fail "jq is missing"
destination=$(realpath -m "$2")
build=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}")
export CARGO_TARGET_DIR=$build
# Cargo takes the toolchain and the compiler flags from the current directory.
cd "$(dirname "$0")/.."
commit=$(git rev-parse --quiet --verify "$1^{commit}") || fail "the git history lacks commit $1.
In a shallow clone, run \`git fetch --unshallow\`. To use existing programs, pass RELEASED=DIR to make."
host=$(rustc --print host-tuple)
work=$build/releases/$commit
source=$work/source

rm -rf "$work"
mkdir -p "$source"
trap 'rm -rf "$work"' EXIT
git archive "$commit" | tar --extract --directory "$source"
cargo fetch --manifest-path "$source/Cargo.toml" --locked --target "$host"
packages Cargo.toml > "$work/tree-packages"
packages "$source/Cargo.toml" > "$work/release-packages"
add_features
separate_patches
{
    # An optimised release keeps the profile with which it was shipped.
    [ -n "$optimised" ] || awk '/^\[/ { is_profile = /^\[profile\./ } is_profile' Cargo.toml
    reuse_library librocksdb-sys rocksdb
    reuse_library tikv-jemalloc-sys jemalloc
} > "$work/config.toml"

# Cargo hashes the path of the workspace wrapper into the file names of the workspace's own crates,
# which keeps the releases and this tree apart. The programs go into a separate target directory.
# The lock file only gains the added crate and what its features need, which is already downloaded.
# The release's crates are compiled once, so they need no incremental data. Patched dependencies
# keep that setting, because they would otherwise differ from this tree's.
printf '#!/bin/sh\nexec "$@"\n' > "$work/wrapper"
chmod +x "$work/wrapper"
if [ -n "$optimised" ]; then
    # The release's script sets its own wrapper, so here the version keeps the crates apart.
    compile=("$source/deploy/profile/build")
    settings=(--config profile.dev.debug=false)
else
    compile=(cargo build)
    settings=(--config profile.dev.incremental=false --config 'profile.dev.package."*".incremental=true')
fi
CARGO_BUILD_BUILD_DIR=$build CARGO_TARGET_DIR=$work/target RUSTC_WORKSPACE_WRAPPER=$work/wrapper \
    "${compile[@]}" --manifest-path "$source/Cargo.toml" --config "$work/config.toml" "${settings[@]}" \
    --offline --workspace --bin mtad --bin mtactl
install -D -t "$destination" "$work"/target/*/mtactl "$work"/target/*/mtad
