//! Compares everything that a dependent program can reach with the listings `shapes/*.txt`.
//!
//! The compiled listings only check what they name. These are generated from the sources, so they
//! cannot leave out a method. The listing of a version has what that version added: an unindented
//! line names an item, and the indented lines below it are its declaration and its members.

#![expect(clippy::unwrap_used, reason = "a test that cannot read the sources has failed")]

mod aliases;
mod declarations;
mod macros;
mod messages;
mod names;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use self::names::Crates;

const PUBLIC_CRATES: [&str; 4] = ["convoy_node", "convoy_proto", "convoy_text", "convoy_tlsrpt"];

/// Relative to the package, in which Cargo runs its tests.
const LISTINGS: &str = "tests/shapes";

/// Pairs of an item's path and one line about it.
type Listing = BTreeSet<(String, String)>;

fn workspace() -> Crates {
    let mut crates = Crates::default();
    let internal = fs::read_dir("crates").unwrap().map(|entry| entry.unwrap().path());
    let public = [".", "../proto", "../proto/text", "../proto/tlsrpt"].map(Into::into);
    for package in internal.filter(|path| path.is_dir()).chain(public) {
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        let name = manifest.lines().find_map(|line| line.strip_prefix("name = ")).unwrap();
        let source = package.join("src");
        let root = fs::read_to_string(source.join("lib.rs")).unwrap();
        crates.add(&name.trim_matches('"').replace('-', "_"), &root, &source);
    }
    crates
}

fn parse(text: &str) -> Listing {
    let mut item = "";
    let mut listing = Listing::new();
    for line in text.lines() {
        match line.strip_prefix("  ") {
            Some(member) => listing.extend([(item.to_owned(), member.to_owned())]),
            None => item = line,
        }
    }
    listing
}

fn print(listing: &Listing) -> String {
    let (mut text, mut previous) = (String::new(), "");
    for (item, member) in listing {
        if item != previous {
            text += &format!("{item}\n");
        }
        text += &format!("  {member}\n");
        previous = item;
    }
    text
}

#[test]
fn signature_reference_is_current() {
    let unreleased = Path::new(LISTINGS).join(concat!(env!("CARGO_PKG_VERSION"), ".txt"));
    let files = fs::read_dir(LISTINGS).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| *path != unreleased);
    let released: Listing = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .flat_map(|path| parse(&fs::read_to_string(path).unwrap()))
        .collect();
    let current = declarations::reachable(&workspace(), &PUBLIC_CRATES);

    let (lost, added) = (&released - &current, &current - &released);
    if std::env::var_os("CONVOY_WRITE_REFERENCE").is_some() {
        fs::write(&unreleased, print(&added)).unwrap();
    }
    assert!(
        lost.is_empty(),
        "these released signatures have changed or are gone, which ADR 13 forbids:\n{}",
        print(&lost)
    );
    let listed = parse(&fs::read_to_string(&unreleased).unwrap_or_default());
    assert!(
        listed == added,
        "{} differs from the sources in these lines. Mark what only Convoy's crates need as \
         #[doc(hidden)], and run `make reference` for the rest:\n{}",
        unreleased.display(),
        print(&(&listed ^ &added))
    );
}

#[test]
fn the_listing_follows_reexports_fields_and_signatures() {
    let public = "
        pub use convoy_inner::post::Poster as Posting;
        pub use run::run;
        mod run { pub fn run() {} pub fn private() {} }
        #[doc(hidden)] pub fn main() {}";
    let inner = "
        pub mod post {
            use std::io;
            pub struct Poster { pub last: Vec<crate::Reply>, secret: crate::Unreachable }
            impl Poster { pub async fn post(&self, to: &str) -> io::Result<super::Lines> {} }
        }
        mod elsewhere {
            use super::*;
            impl post::Poster {
                pub const LIMIT: usize = 1;
                methods! { it = 0: count(of: u8) -> usize = it.len(); }
                pub(crate) fn private(_: Unreachable) {}
                #[doc(hidden)] pub fn hidden(_: Unreachable) {}
                #[cfg(test)] pub fn fake(_: Unreachable) {}
            }
            impl From<Unreachable> for Lines {}
            impl Iterator for Lines { type Item = Box<dyn Line>; }
        }
        frozen! { #[derive(Clone)] Reply for Unreachable { status: u16 [a, b], } + added { c } }
        pub enum Lines { One(u8) }
        type Text<'a, T, E = u8> = Result<&'a T, E>;
        pub trait Line: Send { fn text(&self) -> Text<'_, str>; }
        pub struct Unreachable;
        impl Unreachable { pub fn new() -> Self {} }";
    let mut crates = Crates::default();
    crates.add("convoy_node", public, Path::new(""));
    crates.add("convoy_inner", inner, Path::new(""));
    let expected = "\
convoy_inner::Line
  fn text(&self) -> Result<&str, u8>
  trait: Send
convoy_inner::Lines
  One(u8)
  enum
  impl Iterator
  impl Iterator: type Item = Box<dyn convoy_inner::Line>
convoy_inner::Reply
  impl Clone
  status: u16
  struct
convoy_node::Posting
  async fn post(&self, &str) -> std::io::Result<convoy_inner::Lines>
  const LIMIT: usize
  fn count(&self, u8) -> usize
  last: Vec<convoy_inner::Reply>
  struct
convoy_node::run
  fn()
";
    let listing = declarations::reachable(&crates, &["convoy_node"]);
    assert_eq!(print(&listing), expected);
    assert_eq!(parse(expected), listing);
}

#[test]
fn a_message_is_that_of_convoy_proto_until_it_or_a_part_of_it_grows() {
    let messages = messages::Messages::new();
    let definition = |name: &str| messages.definition(format!("convoy_schema::{name}"));
    assert_eq!(definition("storage::QueueName"), "convoy_proto::storage::QueueName");
    assert_eq!(definition("storage::command::Kind"), "convoy_schema::storage::command::Kind");
    let parts = messages.within("convoy_schema::storage::command::Kind");
    assert!(parts.contains("convoy_schema::storage::Submit"));
}
