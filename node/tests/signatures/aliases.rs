//! Replaces the parameters of a type alias with the arguments of one of its uses.

use std::collections::BTreeMap;

use quote::ToTokens as _;
use syn::visit_mut::{self, VisitMut};
use syn::{GenericArgument, ItemType, Lifetime, PathArguments, Type};

/// Arguments by the names of their parameters.
struct Arguments(BTreeMap<String, GenericArgument>);

impl VisitMut for Arguments {
    fn visit_lifetime_mut(&mut self, it: &mut Lifetime) {
        if let Some(GenericArgument::Lifetime(given)) = self.0.get(&it.to_string()) {
            *it = given.clone();
        }
    }

    fn visit_type_mut(&mut self, it: &mut Type) {
        match self.0.get(&it.to_token_stream().to_string()) {
            Some(GenericArgument::Type(given)) => *it = given.clone(),
            _ => visit_mut::visit_type_mut(self, it),
        }
    }
}

pub(crate) fn instantiate(mut alias: ItemType, given: PathArguments) -> Type {
    let mut arguments = BTreeMap::new();
    for parameter in alias.generics.type_params() {
        if let Some((_, default)) = &parameter.default {
            arguments.insert(parameter.ident.to_string(), GenericArgument::Type(default.clone()));
        }
    }
    if let PathArguments::AngleBracketed(given) = given {
        let lifetimes = alias.generics.lifetimes().map(|it| it.lifetime.to_string());
        let types = alias.generics.type_params().map(|it| it.ident.to_string());
        arguments.extend(lifetimes.chain(types).zip(given.args));
    }
    Arguments(arguments).visit_type_mut(&mut alias.ty);
    *alias.ty
}
