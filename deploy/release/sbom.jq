# Merges the documents that cargo-cyclonedx wrote for convoy-node and convoy-ctl, keeps the crates
# that are linked, and adds what Cargo does not know. See the script `sbom` for the arguments.
# Components are referred to as NAME@VERSION, because Cargo's identifiers contain local paths.

def ref: "\(.name)@\(.version)";

# {REF: [REF]} from the output of `cargo tree --prefix depth`.
def graph:
  reduce ($tree | split("\n")[] | capture("^(?<depth>[0-9]+)(?<name>[^ ]+) v(?<version>[^ ]+)")) as $line
    ({path: [], edges: {}};
     .path = .path[:$line.depth | tonumber] + [$line | ref]
     | .edges[$line | ref] += []
     | if .path[1] then .edges[.path[-2]] += [$line | ref] else . end)
  | .edges;

# The input references and all that they depend on.
def closure($edges):
  unique as $known | (. + map($edges[.][]) | unique) | if . == $known then . else closure($edges) end;

def library($name; $version; $licence; $repository; $tag):
  if $version == "" then error("the version of \($name) was not found") else . end
  | {type: "library", name: $name, version: $version, scope: "required",
     licenses: [{expression: $licence}],
     purl: "pkg:github/\($repository | ascii_downcase)@\($tag)\($version)",
     externalReferences: [{type: "vcs", url: "https://github.com/\($repository)"}]}
  | .["bom-ref"] = "bundled:\(ref)";

# The libraries in other languages that the input package compiles or embeds.
def bundled:
  # These crates have the library's version after the plus sign of their own.
  (.version | first(capture("\\+.*?(?<v>[0-9]+\\.[0-9]+\\.[0-9]+)").v, "")) as $version
  | if .name == "librocksdb-sys" then
      library("RocksDB"; $version; "(Apache-2.0 OR GPL-2.0-only) AND BSD-3-Clause"; "facebook/rocksdb"; "v")
    elif .name == "lz4-sys" then library("LZ4"; $version; "BSD-2-Clause"; "lz4/lz4"; "v")
    elif .name == "zstd-sys" then
      library("Zstandard"; $version; "BSD-3-Clause OR GPL-2.0-only"; "facebook/zstd"; "v")
    elif .name == "tikv-jemalloc-sys" then
      library("jemalloc"; $version; "BSD-2-Clause"; "jemalloc/jemalloc"; "")
    elif .name == "aws-lc-sys" then library("AWS-LC"; $aws_lc; .license; "aws/aws-lc"; "v")
    elif .name == "convoy-console" then library("uPlot"; $uplot; "MIT"; "leeoniya/uPlot"; "")
    # aws-lc-rs declares `links` only to pass on the build variables of aws-lc-sys, and rayon-core
    # only so that a program has one version of it.
    elif .links and (.name | IN("aws-lc-rs", "rayon-core") | not) then
      error("\(.name) links the native library \(.links): add it to deploy/release/sbom.jq")
    else empty end;

# A crate of this repository is not on crates.io, so it has no package URL.
def without_locations:
  .["bom-ref"] = ref
  | del(.components)
  | .type = "library"
  | .scope = "required"
  | if .purl | contains("download_url=file") then del(.purl) else .purl |= sub("\\?.*"; "") end;

graph as $edges
| (map(.metadata.component) | [{name: "mtad", crate: .[0]}, {name: "mtactl", crate: .[1]}]
   | map(.version = .crate.version)) as $programs
| ($programs | map(.crate | ref) | closure($edges)) as $linked
| INDEX(.[] | .metadata.component, .components[]; ref) as $described
| INDEX($metadata[0].packages[]; ref) as $packages
| ($linked | map({key: ., value: [$packages[.] | bundled]}) | from_entries) as $bundled
| library("Rust standard library"; $rust; "MIT OR Apache-2.0"; "rust-lang/rust"; "") as $std
| ([$bundled[][]] + [$std]) as $libraries
| ($programs[0].crate | {type: "application", name: "convoy", version, licenses} | .["bom-ref"] = ref) as $convoy
| .[0]
| .metadata.component = $convoy
| .components = [
    ($programs[] | {type: "application", "bom-ref": ref, name, version, licenses: .crate.licenses}),
    ($linked[] | ($described[.] // error("cargo-cyclonedx does not list \(.)")) | without_locations),
    $libraries[]]
| .dependencies = [
    {ref: ($convoy | ref), dependsOn: ($programs | map(ref))},
    ($programs[] | {ref: ref, dependsOn: [(.crate | ref), $std["bom-ref"]]}),
    ($linked[] | {ref: ., dependsOn: ($edges[.] + ($bundled[.] | map(.["bom-ref"])) | unique)}),
    ($libraries[] | {ref: .["bom-ref"], dependsOn: []})]
