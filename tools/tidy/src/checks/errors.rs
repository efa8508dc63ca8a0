//! Reports `String` as an error type outside tests.

use syn::visit::{self, Visit};
use syn::{GenericArgument, PathArguments, Type};

use crate::finding::{Finding, Result};
use crate::repo::Repo;
use crate::syntax::{self, is_test_file};

const MESSAGE: &str = "String as an error type: use a thiserror enum";

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (file, _) in repo.files_of_type("rs").filter(|it| !is_test_file(it.0)) {
        let mut errors = StringErrors::default();
        errors.visit_file(&syntax::parse(repo, file)?);
        findings.extend(
            errors
                .lines
                .into_iter()
                .map(|line| Finding::new(file, line, MESSAGE)),
        );
    }
    Ok(findings)
}

#[derive(Default)]
struct StringErrors {
    lines: Vec<usize>,
}

impl StringErrors {
    fn check_error_type(&mut self, error: &Type) {
        if let Type::Path(error) = error
            && let Some(last) = error.path.segments.last()
            && last.ident == "String"
        {
            self.lines.push(last.ident.span().start().line);
        }
    }
}

impl Visit<'_> for StringErrors {
    fn visit_file(&mut self, file: &syn::File) {
        if !syntax::is_test_only(&file.attrs) {
            visit::visit_file(self, file);
        }
    }

    fn visit_item(&mut self, item: &syn::Item) {
        if !syntax::is_test_item(item) {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item(&mut self, item: &syn::ImplItem) {
        if !syntax::is_test_member(item) {
            visit::visit_impl_item(self, item);
        }
    }

    fn visit_impl_item_type(&mut self, item: &syn::ImplItemType) {
        if item.ident == "Err" || item.ident == "Error" {
            self.check_error_type(&item.ty);
        }
        visit::visit_impl_item_type(self, item);
    }

    fn visit_path_segment(&mut self, segment: &syn::PathSegment) {
        if let PathArguments::AngleBracketed(generics) = &segment.arguments
            && ["Result", "Ok", "Err"]
                .iter()
                .any(|name| segment.ident == name)
            && let Some(GenericArgument::Type(error)) = generics.args.get(1)
        {
            self.check_error_type(error);
        }
        visit::visit_path_segment(self, segment);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        for argument in syntax::macro_arguments(call).iter().flatten() {
            self.visit_expr(argument);
        }
    }

    /// actix declares the reply to a message in a string: `#[rtype(result = "..")]`.
    fn visit_attribute(&mut self, attr: &syn::Attribute) {
        if attr.path().is_ident("rtype")
            && let Ok(argument) = attr.parse_args::<syn::MetaNameValue>()
            && let syn::Expr::Lit(literal) = argument.value
            && let syn::Lit::Str(text) = literal.lit
            && let Ok(reply) = text.parse()
        {
            self.visit_type(&reply);
        }
    }
}
