//! Tests of the repository's own files: source rules, documentation, deployment files and tools.

mod bench;
mod demo;
mod deployment;
mod documents;
mod haproxy;
mod kubernetes;
mod layers;
mod own_words;
mod packages;
mod playground;
mod prometheus;
mod protoc;
mod runbooks;
mod scripts;
mod tidy;
