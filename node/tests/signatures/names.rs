//! Reads the modules of crates, and resolves a path in a module to the path of the definition.
//!
//! A path into a dependency or into generated code is only made absolute.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::{Attribute, Item, Meta, UseTree, Visibility};

use crate::macros;

/// The suffix of a definition's path in each namespace. A function can have a module's name.
pub(crate) const TYPE: &str = "";
const VALUE: &str = "()";

#[derive(Default)]
pub(crate) struct Crates {
    pub(crate) modules: BTreeMap<String, Module>,
    pub(crate) definitions: BTreeSet<String>,
    /// The lookups in progress. Glob imports can form cycles.
    pending: RefCell<BTreeSet<String>>,
}

#[derive(Default)]
pub(crate) struct Module {
    pub(crate) items: Vec<Item>,
    imports: Vec<(String, Vec<String>)>,
    globs: Vec<(Vec<String>, bool)>,
    public: Vec<String>,
    is_private: bool,
}

/// The arguments of the attributes called `name`.
pub(crate) fn arguments(attributes: &[Attribute], name: &str) -> Vec<String> {
    let of = |attribute: &Attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident(name) => Some(list.tokens.to_string()),
        _ => None,
    };
    attributes.iter().filter_map(of).collect()
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    arguments(attributes, "cfg").iter().any(|it| it.contains("test") && !it.starts_with("not"))
}

pub(crate) fn is_api(visibility: &Visibility, attributes: &[Attribute]) -> bool {
    matches!(visibility, Visibility::Public(_))
        && !is_for_tests(attributes)
        && !arguments(attributes, "doc").iter().any(|it| it == "hidden")
}

/// The name, namespace, visibility and attributes of an item that defines a name.
pub(crate) fn head(item: &Item) -> Option<(String, &'static str, &Visibility, &[Attribute])> {
    let (name, space, visibility, attributes) = match item {
        Item::Const(it) => (&it.ident, VALUE, &it.vis, &it.attrs),
        Item::Enum(it) => (&it.ident, TYPE, &it.vis, &it.attrs),
        Item::Fn(it) => (&it.sig.ident, VALUE, &it.vis, &it.attrs),
        Item::Mod(it) => (&it.ident, TYPE, &it.vis, &it.attrs),
        Item::Static(it) => (&it.ident, VALUE, &it.vis, &it.attrs),
        Item::Struct(it) => (&it.ident, TYPE, &it.vis, &it.attrs),
        Item::Trait(it) => (&it.ident, TYPE, &it.vis, &it.attrs),
        Item::Type(it) => (&it.ident, TYPE, &it.vis, &it.attrs),
        _ => return None,
    };
    Some((name.to_string(), space, visibility, attributes))
}

impl Module {
    fn import(&mut self, mut path: Vec<String>, tree: &UseTree, item: &syn::ItemUse) {
        let (last, name) = match tree {
            UseTree::Path(it) => {
                path.push(it.ident.to_string());
                return self.import(path, &it.tree, item);
            }
            UseTree::Group(it) => {
                return it.items.iter().for_each(|tree| self.import(path.clone(), tree, item));
            }
            // The released paths are hidden globs.
            UseTree::Glob(_) => return self.globs.push((path, is_api(&item.vis, &[]))),
            UseTree::Name(it) => (it.ident.to_string(), None),
            UseTree::Rename(it) => (it.ident.to_string(), Some(it.rename.to_string())),
        };
        path.extend((last != "self").then_some(last));
        let name = name.unwrap_or_else(|| path[path.len() - 1].clone());
        self.public.extend(is_api(&item.vis, &item.attrs).then(|| name.clone()));
        // The module `convoy` has the generated packages, which keep their short paths.
        if path[0] != "convoy" {
            self.imports.push((name, path));
        }
    }
}

impl Crates {
    /// Adds the module `path`, whose submodules are in `directory`.
    pub(crate) fn add(&mut self, path: &str, source: &str, directory: &Path) {
        let file = syn::parse_file(source).unwrap_or_else(|error| panic!("{path}: {error}"));
        self.add_items(path, file.items, directory);
    }

    fn add_items(&mut self, path: &str, mut items: Vec<Item>, directory: &Path) {
        let mut module = Module::default();
        while let Some(item) = items.pop() {
            if let Some((name, space, visibility, attributes)) = head(&item) {
                if is_for_tests(attributes) {
                    continue;
                }
                self.definitions.insert(format!("{path}::{name}{space}"));
                module.public.extend(is_api(visibility, attributes).then_some(name));
            }
            match item {
                Item::Mod(it) => {
                    let inner = format!("{path}::{}", it.ident);
                    let directory = directory.join(it.ident.to_string());
                    if let Some((_, items)) = it.content {
                        self.add_items(&inner, items, &directory);
                    } else {
                        let source = fs::read_to_string(directory.with_extension("rs"));
                        self.add(&inner, &source.expect(&inner), &directory);
                    }
                    self.modules.get_mut(&inner).unwrap().is_private = !is_api(&it.vis, &[]);
                }
                Item::Use(it) if !is_for_tests(&it.attrs) => module.import(vec![], &it.tree, &it),
                Item::Macro(it) if it.mac.path.is_ident("frozen") => {
                    items.extend(it.mac.parse_body_with(macros::frozen).expect(path));
                }
                item => module.items.push(item),
            }
        }
        self.modules.insert(path.to_owned(), module);
    }

    /// What `name` means in `module`, if the module defines or imports it.
    fn lookup(&self, module: &str, name: &str, space: &str) -> Option<String> {
        let own = format!("{module}::{name}{space}");
        if self.definitions.contains(&own) {
            return Some(own);
        }
        let Module { imports, globs, .. } = self.modules.get(module)?;
        if !self.pending.borrow_mut().insert(own.clone()) {
            return None;
        }
        // `use anyhow::anyhow` does not hide the crate.
        let mut imports =
            imports.iter().filter(|(it, path)| it == name && (space == VALUE || path[0] != name));
        let found = imports.find_map(|(_, path)| self.resolve(module, path, space)).or_else(|| {
            let mut sources = globs.iter().filter_map(|(path, _)| self.resolve(module, path, TYPE));
            sources.find_map(|source| self.lookup(&source, name, space))
        });
        self.pending.borrow_mut().remove(&own);
        found
    }

    /// The absolute form of `path`. It is `None` if the item is in the other namespace.
    pub(crate) fn resolve(&self, module: &str, path: &[String], space: &str) -> Option<String> {
        let (name, parents) = path.split_last()?;
        let parent = match parents {
            [] => module.to_owned(),
            _ => self.resolve(module, parents, TYPE)?,
        };
        match name.as_str() {
            "crate" => module.split("::").next().map(str::to_owned),
            "self" => Some(parent),
            "super" => Some(parent.rsplit_once("::")?.0.to_owned()),
            _ => self.lookup(&parent, name, space).or_else(|| {
                if parents.is_empty() {
                    return Some(name.clone());
                }
                let other = if space == TYPE { VALUE } else { TYPE };
                self.lookup(&parent, name, other).is_none().then(|| format!("{parent}::{name}"))
            }),
        }
    }

    /// The type alias that is defined at `path`, and its module.
    pub(crate) fn alias(&self, path: &str) -> Option<(&str, &syn::ItemType)> {
        let (module, name) = path.rsplit_once("::")?;
        let (path, module) = self.modules.get_key_value(module)?;
        module.items.iter().find_map(|item| match item {
            Item::Type(alias) if alias.ident == name => Some((path.as_str(), alias)),
            _ => None,
        })
    }

    /// Adds the definitions that `module` exports, each with its public path below `path`.
    pub(crate) fn exports(&self, module: &str, path: &str, found: &mut BTreeSet<(String, String)>) {
        let Module { public, globs, .. } = &self.modules[module];
        for name in public {
            let path = format!("{path}::{name}");
            for target in [TYPE, VALUE].iter().filter_map(|it| self.lookup(module, name, it)) {
                match self.modules.get(&target) {
                    // Only the function of the same name is exported.
                    Some(inner) if inner.is_private => {}
                    Some(_) => self.exports(&target, &path, found),
                    None => found.extend([(target, path.clone())]),
                }
            }
        }
        for (glob, _) in globs.iter().filter(|(_, is_public)| *is_public) {
            self.exports(&self.resolve(module, glob, TYPE).unwrap(), path, found);
        }
    }
}
