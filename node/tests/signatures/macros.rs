//! Reads the two macros of `convoy-state` that declare released items, since syn expands none.

use syn::ext::IdentExt as _;
use syn::parse::{Parse as _, ParseStream};
use syn::{Attribute, Expr, FnArg, Ident, ImplItem, Item, Member, Result, Token, Type};
use syn::{braced, bracketed, parenthesized, parse_quote, token};

/// The structs that `frozen!` declares.
pub(crate) fn frozen(input: ParseStream<'_>) -> Result<Vec<Item>> {
    let mut structs = Vec::new();
    while !input.is_empty() {
        let derives = input.call(Attribute::parse_outer)?;
        let name: Ident = input.parse()?;
        input.parse::<Token![for]>()?;
        input.parse::<syn::Path>()?;
        let body;
        braced!(body in input);
        let fields = body.parse_terminated(frozen_field, Token![,])?;
        structs.push(parse_quote!(#(#derives)* pub struct #name { #fields }));
        // The rest, up to the next struct's attribute, is about the successor.
        while !input.is_empty() && !input.peek(Token![#]) {
            input.step(|cursor| Ok(((), cursor.token_tree().unwrap().1)))?;
        }
    }
    Ok(structs)
}

fn frozen_field(input: ParseStream<'_>) -> Result<syn::Field> {
    let field = input.call(syn::Field::parse_named)?;
    if input.peek(token::Bracket) {
        let conversions;
        bracketed!(conversions in input);
        conversions.parse_terminated(syn::Path::parse, Token![,])?;
    }
    Ok(syn::Field { vis: parse_quote!(pub), ..field })
}

/// The methods that `methods!` declares.
pub(crate) fn methods(input: ParseStream<'_>) -> Result<Vec<ImplItem>> {
    input.parse::<Ident>()?;
    input.parse::<Token![=]>()?;
    input.parse::<Member>()?;
    input.parse::<Token![:]>()?;
    Ok(input.parse_terminated(method, Token![;])?.into_iter().collect())
}

fn method(input: ParseStream<'_>) -> Result<ImplItem> {
    let name = input.call(Ident::parse_any)?;
    let arguments;
    parenthesized!(arguments in input);
    let arguments = arguments.parse_terminated(FnArg::parse, Token![,])?;
    input.parse::<Token![->]>()?;
    let result: Type = input.parse()?;
    input.parse::<Token![=]>()?;
    input.parse::<Expr>()?;
    Ok(parse_quote!(pub fn #name(&self, #arguments) -> #result {}))
}
