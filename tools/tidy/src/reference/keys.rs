//! The annotations and labels, from the doc comments of the constants that hold their keys.

use std::collections::BTreeMap;

use syn::visit::{self, Visit};

use super::text::{one_line, table};
use crate::finding::Result;
use crate::repo::Repo;
use crate::syntax::{self, is_test_file};

const SOURCES: [&str; 5] = ["actors/", "libs/", "logic/", "src/", "transports/"];
const MUSTER: &str = "muster.dev";
const OCM: &str = "open-cluster-management.io";

/// What a key can be. A constant says which in its name, or else in its comment.
const USES: [&str; 4] = ["annotation", "label", "finalizer", "taint"];

/// Returns a table of muster's keys, and one of the keys of OCM that muster uses.
pub(super) fn tables(repo: &Repo) -> Result<String> {
    let mut keys = Keys::default();
    for (path, text) in repo.files_of_type("rs") {
        let is_product =
            SOURCES.iter().any(|folder| path.starts_with(folder)) && !is_test_file(path);
        if is_product && (text.contains(MUSTER) || text.contains(OCM)) {
            keys.visit_file(&syntax::parse(repo, path)?);
        }
    }
    let mut text = String::new();
    for (heading, domain) in [("Keys of muster", MUSTER), ("Keys of OCM", OCM)] {
        let rows: Vec<_> = keys
            .by_key
            .iter()
            .filter(|(key, _)| is_key_in(domain, key))
            // OCM's domain also has names that are no keys, such as that of a signer.
            .filter(|(_, about)| domain == MUSTER || about.used_as.is_some())
            .map(|(key, about)| about.row(key))
            .collect();
        text.extend(["## ", heading, "\n\n"]);
        text += &table(["Key", "Type", "Description"], &rows);
    }
    Ok(text)
}

/// Returns whether a string is a key, or the prefix of keys, and not a selector or an API version.
fn is_key_in(domain: &str, text: &str) -> bool {
    let Some((prefix, name)) = text.split_once('/') else {
        return false;
    };
    let is_name = |text: &str| {
        text.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let is_version = name
        .strip_prefix('v')
        .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    let is_whole_domain = prefix == domain && name.is_empty();
    prefix.ends_with(domain) && is_name(prefix) && is_name(name) && !is_version && !is_whole_domain
}

/// What one constant says about its value.
struct About {
    used_as: Option<&'static str>,
    description: String,
}

impl About {
    fn of(constant: &syn::ItemConst) -> Self {
        let lines = constant
            .attrs
            .iter()
            .filter(|attr| attr.path().is_ident("doc"))
            .filter_map(|attr| syntax::string_value(&attr.meta.require_name_value().ok()?.value));
        let first_paragraph: Vec<_> = lines.take_while(|line| !line.trim().is_empty()).collect();
        let comment = one_line(&first_paragraph.join("\n"));
        // The name in OCM's Go code follows last, and only contributors need it.
        let description = comment.split(" Go: `").next().unwrap_or_default();
        let first_use = |text: &str| {
            let text = text.to_lowercase();
            let found = USES.iter().filter_map(|it| Some((text.find(it)?, *it)));
            found.min().map(|(_, used_as)| used_as)
        };
        Self {
            used_as: first_use(&constant.ident.to_string()).or_else(|| first_use(description)),
            description: description.replace(" Not in OCM.", ""),
        }
    }

    /// Of several constants with one value, the page takes the one that says most.
    fn detail(&self) -> impl Ord {
        (self.used_as.is_some(), self.description.len())
    }

    fn row(&self, key: &str) -> [String; 3] {
        let rest = if key.ends_with('/') { "…" } else { "" };
        [
            format!("`{key}{rest}`"),
            self.used_as.unwrap_or_default().to_owned(),
            self.description.clone(),
        ]
    }
}

/// The string constants outside tests.
#[derive(Default)]
struct Keys {
    by_key: BTreeMap<String, About>,
}

impl Visit<'_> for Keys {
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

    fn visit_item_const(&mut self, constant: &syn::ItemConst) {
        if let Some(key) = syntax::string_value(&constant.expr) {
            let about = About::of(constant);
            let known = self.by_key.get(&key);
            if known.is_none_or(|known| known.detail() < about.detail()) {
                self.by_key.insert(key, about);
            }
        }
    }
}
