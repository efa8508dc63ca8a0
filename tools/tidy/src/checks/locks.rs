//! Reports locks in the actor crates. Actors own their state and exchange messages.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::visit::{self, Visit};

use crate::finding::{Finding, Result};
use crate::repo::Repo;
use crate::syntax::{self, is_test_file};

const LOCKS: [&str; 3] = ["Mutex", "RwLock", "Notify"];

/// The ADR that lists the exceptions, each by its path from the repository root.
const ADR_PREFIX: &str = "docs/adr/0019-";

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let adr = repo.files().find(|(path, _)| path.starts_with(ADR_PREFIX));
    let is_exempt = |file: &str| {
        file.starts_with("actors/runtime/src/supervision/")
            || adr.is_some_and(|(_, text)| text.contains(file))
    };
    let mut findings = Vec::new();
    for (file, _) in repo.files_of_type("rs") {
        if file.starts_with("actors/") && !is_test_file(file) && !is_exempt(file) {
            let mut locks = Locks::default();
            locks.visit_file(&syntax::parse(repo, file)?);
            findings.extend(locks.0.iter().map(|lock| {
                let message = format!(
                    "{lock} in an actor crate: send a message, or list this file in ADR 0019"
                );
                Finding::new(file, lock.span().start().line, message)
            }));
        }
    }
    Ok(findings)
}

#[derive(Default)]
struct Locks(Vec<syn::Ident>);

impl Visit<'_> for Locks {
    fn visit_item(&mut self, item: &syn::Item) {
        if !syntax::is_test_item(item) {
            visit::visit_item(self, item);
        }
    }

    fn visit_field(&mut self, field: &syn::Field) {
        if !syntax::is_test_only(&field.attrs) {
            visit::visit_field(self, field);
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        // As an array, `vec![x; 2]` parses like a list of arguments.
        if let Ok(arguments) = syn::parse2(brackets(call.tokens.clone())) {
            self.visit_expr(&arguments);
        }
    }

    fn visit_ident(&mut self, name: &syn::Ident) {
        self.0
            .extend(LOCKS.iter().any(|it| name == it).then(|| name.clone()));
    }
}

fn brackets(tokens: TokenStream) -> TokenStream {
    TokenTree::from(Group::new(Delimiter::Bracket, tokens)).into()
}
