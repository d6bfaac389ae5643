//! Prints each declaration as lines, and selects those that the public crates lead to.
//!
//! A line names an exported type by its shortest public path, and any other by its definition. It
//! has no argument names and no aliases, so only a change that concerns a caller changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Field, FnArg, Generics, ImplItem, Item, Signature, TraitItem, Type};

use crate::messages::Messages;
use crate::names::{Crates, TYPE, arguments, head, is_api, is_for_tests};
use crate::{Listing, aliases, macros};

/// Lines about one item. A program that reaches all of `needs` reaches `mentions` through them.
struct Declaration {
    item: String,
    lines: Vec<String>,
    needs: BTreeSet<String>,
    mentions: BTreeSet<String>,
}

struct Printer<'a> {
    crates: &'a Crates,
    messages: &'a Messages,
    public_paths: &'a BTreeMap<String, String>,
    module: &'a str,
    mentions: BTreeSet<String>,
}

pub(crate) fn reachable(crates: &Crates, public: &[&str]) -> Listing {
    let mut exports = BTreeSet::new();
    public.iter().for_each(|name| crates.exports(name, name, &mut exports));
    let mut exports = Vec::from_iter(exports);
    exports.sort_by_key(|(_, path)| path.matches("::").count());
    let (mut listing, mut public_paths) = (Listing::new(), BTreeMap::new());
    for (target, path) in exports {
        let is_ours = crates.definitions.contains(&target);
        let first =
            if is_ours { public_paths.entry(target).or_insert(path.clone()) } else { &target };
        if *first != path {
            listing.insert((path, format!("use {first}")));
        }
    }

    let messages = &Messages::new();
    let mut waiting = Vec::new();
    for (path, module) in &crates.modules {
        let mentions = BTreeSet::new();
        let mut printer =
            Printer { crates, messages, public_paths: &public_paths, module: path, mentions };
        waiting.extend(module.items.iter().filter_map(|item| printer.declaration(item)));
    }
    let mut reached: BTreeSet<String> = public_paths.keys().cloned().collect();
    // All generated messages of convoy-proto are exported.
    let is_message =
        |it: &str| it.starts_with("convoy_proto::") && !crates.definitions.contains(it);
    loop {
        let is_reached = |it: &String| reached.contains(it) || is_message(it);
        let found: Vec<_> = waiting.extract_if(.., |it| it.needs.iter().all(is_reached)).collect();
        if found.is_empty() {
            return listing;
        }
        for Declaration { item, lines, mentions, .. } in found {
            assert!(!lines.iter().any(|it| it == UNKNOWN_MACRO), "{item}: {UNKNOWN_MACRO}");
            let item = public_paths.get(&item).unwrap_or(&item);
            listing.extend(lines.iter().map(|line| (item.clone(), tidy(line))));
            reached.extend(mentions.iter().flat_map(|it| messages.within(it)));
        }
    }
}

const UNKNOWN_MACRO: &str =
    "a macro declares its methods, and `macros.rs` does not read that macro";

/// Removes the spaces between tokens, and the trailing commas, that rustfmt would not write, and
/// spells equal types alike.
fn tidy(line: &str) -> String {
    let mut line = line.split_whitespace().collect::<Vec<_>>().join(" ");
    for mark in ["::", "<", ">", ",", ":", ";", "(", ")"] {
        line = line.replace(&format!(" {mark}"), mark);
    }
    for mark in ["::", "<", "&", "?"] {
        line = line.replace(&format!("{mark} "), mark);
    }
    for mark in ["->", ",", ":", "=", "dyn", "mut"] {
        line = line.replace(&format!("{mark}("), &format!("{mark} ("));
    }
    line = line.replace("std::result::", "").replace("&'_ ", "&");
    line.replace(",>", ">").replace(", }", " }").trim_end_matches([',', ':']).to_owned()
}

impl VisitMut for Printer<'_> {
    fn visit_attributes_mut(&mut self, attributes: &mut Vec<Attribute>) {
        attributes.clear();
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        visit_mut::visit_path_mut(self, path);
        let target = self.resolve(path);
        if !target.contains("::") || target.starts_with("Self::") {
            return;
        }
        let arguments = path.segments.last().unwrap().arguments.clone();
        *path = syn::parse_str(self.public_paths.get(&target).unwrap_or(&target)).expect(&target);
        path.segments.last_mut().unwrap().arguments = arguments;
        self.mentions.extend(target.starts_with("convoy_").then_some(target));
    }

    fn visit_type_mut(&mut self, it: &mut Type) {
        match self.expand_alias(it) {
            Some(expanded) => *it = expanded,
            None => visit_mut::visit_type_mut(self, it),
        }
    }

    fn visit_type_path_mut(&mut self, it: &mut syn::TypePath) {
        visit_mut::visit_type_path_mut(self, it);
        if let Some(qualified) = &mut it.qself {
            qualified.position = it.path.segments.len() - 1;
        }
    }
}

impl Printer<'_> {
    fn resolve(&self, path: &syn::Path) -> String {
        let names: Vec<_> = path.segments.iter().map(|it| it.ident.to_string()).collect();
        let target = self.crates.resolve(self.module, &names, TYPE);
        self.messages.definition(target.unwrap_or_else(|| names.join("::")))
    }

    /// The printed form of the type that `it` stands for, if that is one of Convoy's aliases.
    fn expand_alias(&mut self, it: &Type) -> Option<Type> {
        let Type::Path(syn::TypePath { path, .. }) = it else { return None };
        let (module, alias) = self.crates.alias(&self.resolve(path))?;
        let mut given = path.segments.last()?.arguments.clone();
        self.visit_path_arguments_mut(&mut given);
        let mut alias = alias.clone();
        let user = mem::replace(&mut self.module, module);
        self.visit_item_type_mut(&mut alias);
        self.module = user;
        Some(aliases::instantiate(alias, given))
    }

    fn print<T: Clone + ToTokens>(&mut self, node: &T, visit: fn(&mut Self, &mut T)) -> String {
        let mut node = node.clone();
        visit(self, &mut node);
        node.to_token_stream().to_string()
    }

    fn type_of(&mut self, it: &Type) -> String {
        self.print(it, Self::visit_type_mut)
    }

    fn generics(&mut self, generics: &Generics) -> String {
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        let clause = &generics.where_clause;
        quote!(#generics #clause).to_string()
    }

    fn function(&mut self, signature: &Signature) -> String {
        let mut signature = signature.clone();
        self.visit_signature_mut(&mut signature);
        let Signature { constness, asyncness, ident, generics, inputs, output, .. } = &signature;
        let inputs = inputs.iter().map(|input| match input {
            FnArg::Receiver(it) => {
                syn::Receiver { mutability: None, ..it.clone() }.to_token_stream()
            }
            FnArg::Typed(it) => it.ty.to_token_stream(),
        });
        let clause = &generics.where_clause;
        quote!(#constness #asyncness fn #ident #generics(#(#inputs),*) #output #clause).to_string()
    }

    fn declaration(&mut self, item: &Item) -> Option<Declaration> {
        self.mentions.clear();
        if let Item::Impl(block) = item {
            return self.implementation(block).filter(|_| !is_for_tests(&block.attrs));
        }
        let (name, space, _, attributes) = head(item)?;
        let mut lines = self.definition(item);
        for list in arguments(attributes, "derive") {
            let traits = list
                .split(',')
                .filter_map(|it| it.split([' ', '\n', ':']).rfind(|it| !it.is_empty()));
            lines.extend(traits.map(|name| format!("impl {name}")));
        }
        let item = format!("{}::{name}{space}", self.module);
        let mentions = mem::take(&mut self.mentions);
        Some(Declaration { needs: [item.clone()].into(), item, lines, mentions })
    }

    fn definition(&mut self, item: &Item) -> Vec<String> {
        match item {
            Item::Const(it) => vec![format!("const: {}", self.type_of(&it.ty))],
            Item::Static(it) => vec![format!("static: {}", self.type_of(&it.ty))],
            Item::Fn(it) => {
                vec![self.function(&it.sig).replacen(&format!("fn {}", it.sig.ident), "fn", 1)]
            }
            Item::Type(it) => {
                vec![format!("type{} = {}", self.generics(&it.generics), self.type_of(&it.ty))]
            }
            Item::Struct(it) => {
                let mut lines = vec![format!("struct{}", self.generics(&it.generics))];
                let fields = it.fields.iter().zip(it.fields.members());
                for (field, name) in fields.filter(|(it, _)| is_api(&it.vis, &it.attrs)) {
                    lines.push(format!("{}: {}", quote!(#name), self.type_of(&field.ty)));
                }
                lines
            }
            Item::Enum(it) => {
                let mut lines = vec![format!("enum{}", self.generics(&it.generics))];
                for variant in it.variants.iter().filter(|it| !is_for_tests(&it.attrs)) {
                    lines.push(self.print(variant, Self::visit_variant_mut).replace(",)", ")"));
                    let sources = variant.fields.iter().filter(|it| is_converted(it));
                    lines.extend(sources.map(|it| format!("impl From<{}>", self.type_of(&it.ty))));
                }
                lines
            }
            Item::Trait(it) => {
                let bounds = it.supertraits.iter();
                let bounds: Vec<_> =
                    bounds.map(|it| self.print(it, Self::visit_type_param_bound_mut)).collect();
                let first = format!("trait{}: {}", self.generics(&it.generics), bounds.join(" + "));
                it.items.iter().map(|member| self.trait_member(member)).chain([first]).collect()
            }
            _ => Vec::new(),
        }
    }

    fn trait_member(&mut self, member: &TraitItem) -> String {
        match member {
            TraitItem::Fn(it) => self.function(&it.sig),
            TraitItem::Const(it) => format!("const {}: {}", it.ident, self.type_of(&it.ty)),
            TraitItem::Type(it) => self.print(it, Self::visit_trait_item_type_mut),
            _ => UNKNOWN_MACRO.to_owned(),
        }
    }

    /// The methods of a trait are listed with the trait, so its implementations only add types.
    fn implementation(&mut self, block: &syn::ItemImpl) -> Option<Declaration> {
        let mut header = "impl".to_owned();
        if let Some((path, _)) = &block.trait_ {
            let last = path.segments.last()?;
            let name = if self.resolve(path).starts_with("convoy_") {
                self.print(path, Self::visit_path_mut)
            } else {
                // A derived trait has only its name, too.
                self.print(last, Self::visit_path_segment_mut)
            };
            header = format!("impl {name}");
        }
        let owner = self.type_of(&block.self_ty);
        let needs = self.mentions.clone();
        let named = match &*block.self_ty {
            Type::Path(it) => Some(self.resolve(&it.path)).filter(|it| needs.contains(it)),
            _ => None,
        };
        if named.is_none() || owner.contains('<') {
            header = format!("{header} for {owner} {}", self.generics(&block.generics));
        }
        let item = named.or_else(|| needs.first().cloned())?;
        let mut lines = Vec::new();
        for member in &block.items {
            match member {
                ImplItem::Type(it) => {
                    lines.push(format!("type {} = {}", it.ident, self.type_of(&it.ty)));
                }
                _ if block.trait_.is_none() => lines.extend(self.inherent_member(member)),
                _ => {}
            }
        }
        if header != "impl" {
            let members = lines.iter_mut().filter(|line| *line != UNKNOWN_MACRO);
            members.for_each(|line| *line = format!("{header}: {line}"));
        }
        lines.extend((block.trait_.is_some() && header != "impl Drop").then_some(header));
        Some(Declaration { item, lines, needs, mentions: mem::take(&mut self.mentions) })
    }

    fn inherent_member(&mut self, member: &ImplItem) -> Vec<String> {
        match member {
            ImplItem::Fn(it) if is_api(&it.vis, &it.attrs) => vec![self.function(&it.sig)],
            ImplItem::Const(it) if is_api(&it.vis, &it.attrs) => {
                vec![format!("const {}: {}", it.ident, self.type_of(&it.ty))]
            }
            ImplItem::Macro(it) if it.mac.path.is_ident("methods") => {
                let methods = it.mac.parse_body_with(macros::methods).expect(self.module);
                methods.iter().flat_map(|method| self.inherent_member(method)).collect()
            }
            ImplItem::Macro(_) => vec![UNKNOWN_MACRO.to_owned()],
            _ => Vec::new(),
        }
    }
}

/// Whether thiserror implements `From` for the field's type.
fn is_converted(field: &Field) -> bool {
    field.attrs.iter().any(|attribute| attribute.path().is_ident("from"))
}
