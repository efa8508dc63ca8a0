//! Helpers for syntax trees.

use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ImplItem, Item, Meta, Token};

use crate::finding::{Finding, Result};
use crate::repo::Repo;

/// Returns whether a file is under a `tests` directory, or has the tests of a module.
pub(crate) fn is_test_file(path: &str) -> bool {
    path.split('/').any(|part| part == "tests") || path.ends_with("tests.rs")
}

pub(crate) fn parse(repo: &Repo, path: &str) -> Result<syn::File> {
    let text = repo
        .text(path)
        .ok_or_else(|| Finding::new(path, 1, "module file not found"))?;
    syn::parse_file(text).map_err(|error| {
        Finding::new(
            path,
            error.span().start().line,
            format!("failed to parse: {error}"),
        )
    })
}

/// Parses the arguments of a macro that is called like a function.
pub(crate) fn macro_arguments(call: &syn::Macro) -> Option<Punctuated<Expr, Token![,]>> {
    call.parse_body_with(Punctuated::parse_terminated).ok()
}

/// Returns whether the attributes include `#[cfg(test)]` or `#[cfg(all(test, ..))]`.
pub(crate) fn is_test_only(attrs: &[Attribute]) -> bool {
    attrs
        .iter()
        .any(|attr| attr.path().is_ident("cfg") && requires_test(&attr.meta))
}

fn requires_test(condition: &Meta) -> bool {
    match condition {
        Meta::Path(path) => path.is_ident("test"),
        Meta::List(list) if list.path.is_ident("cfg") || list.path.is_ident("all") => list
            .parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
            .is_ok_and(|conditions| conditions.iter().any(requires_test)),
        _ => false,
    }
}

pub(crate) fn is_test_item(item: &Item) -> bool {
    is_test_only(match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => return false,
    })
}

pub(crate) fn is_test_member(item: &ImplItem) -> bool {
    match item {
        ImplItem::Const(item) => is_test_only(&item.attrs),
        ImplItem::Fn(item) => is_test_only(&item.attrs),
        _ => false,
    }
}

/// Returns the value of a string literal.
pub(crate) fn string_value(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Lit(syn::ExprLit {
            lit: syn::Lit::Str(text),
            ..
        }) => Some(text.value()),
        _ => None,
    }
}
