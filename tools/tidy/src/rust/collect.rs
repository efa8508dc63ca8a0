//! Walks the modules of a crate and records its [`Symbols`].

use std::mem;

use proc_macro2::TokenStream;
use syn::ext::IdentExt;
use syn::visit::{self, Visit};
use syn::{Expr, ImplItem, Item, UseTree, Visibility};

use super::symbols::{
    Binding, BindingKind, Member, Namespace, Reference, Scope, ScopeId, Segments, Symbols,
};
use super::{syntax, tokens};
use crate::finding::{Finding, Result};
use crate::repo::{Repo, join, parent};

/// Reads the crate whose root file is `root`.
pub(crate) fn collect(repo: &Repo, root: &str) -> Result<Symbols> {
    let mut symbols = Symbols::default();
    symbols.scopes.push(Scope {
        file: root.to_owned(),
        ..Scope::default()
    });
    let mut pending = vec![(0, parent(root).to_owned())];
    while let Some((scope, dir)) = pending.pop() {
        let path = &symbols.scopes[scope].file;
        let mut ancestors = std::iter::successors(symbols.scopes[scope].parent, |id| {
            symbols.scopes[*id].parent
        });
        if ancestors.any(|id| symbols.scopes[id].file == *path) {
            return Err(Finding::new(path, 1, "module includes itself"));
        }
        let file = syntax::parse(repo, path)?;
        if syntax::is_test_only(&file.attrs) {
            continue;
        }
        let mut collector = Collector {
            repo,
            symbols: &mut symbols,
            pending: &mut pending,
            file_scope: scope,
            scope,
            dir,
            self_type: Vec::new(),
            locals: Vec::new(),
        };
        collector.visit_file(&file);
    }
    Ok(symbols)
}

/// Visits one file.
struct Collector<'a> {
    repo: &'a Repo,
    symbols: &'a mut Symbols,
    /// Modules whose files are yet to be read, each with its `dir`.
    pending: &'a mut Vec<(ScopeId, String)>,
    file_scope: ScopeId,
    scope: ScopeId,
    /// The directory that holds the children of the current module.
    dir: String,
    /// The type of the enclosing `impl`.
    self_type: Segments,
    /// Variables and type parameters in scope. They shadow items.
    locals: Vec<String>,
}

impl Collector<'_> {
    fn file(&self) -> &str {
        &self.symbols.scopes[self.scope].file
    }

    fn add_scope(&mut self, file: String, is_block: bool) -> ScopeId {
        self.symbols.scopes.push(Scope {
            file,
            parent: Some(self.scope),
            is_block,
            ..Scope::default()
        });
        self.symbols.scopes.len() - 1
    }

    /// Runs `visit`, then leaves any scope that it entered and drops its locals.
    fn nested(&mut self, visit: impl FnOnce(&mut Self)) {
        let (scope, locals) = (self.scope, self.locals.len());
        visit(self);
        self.scope = scope;
        self.locals.truncate(locals);
    }

    fn bind(&mut self, name: String, visibility: &Visibility, kind: BindingKind) {
        let is_private = matches!(visibility, Visibility::Inherited);
        let bindings = &mut self.symbols.scopes[self.scope].bindings;
        bindings
            .entry(name)
            .or_default()
            .push(Binding { kind, is_private });
    }

    fn define(&mut self, item: &Item) {
        let (name, visibility, namespace) = match item {
            Item::Const(item) => (&item.ident, &item.vis, Namespace::Value),
            Item::Static(item) => (&item.ident, &item.vis, Namespace::Value),
            Item::Fn(item) => (&item.sig.ident, &item.vis, Namespace::Value),
            Item::Enum(item) => (&item.ident, &item.vis, Namespace::Type),
            Item::Struct(item) => (&item.ident, &item.vis, Namespace::Type),
            Item::Trait(item) => (&item.ident, &item.vis, Namespace::Type),
            Item::Type(item) => (&item.ident, &item.vis, Namespace::Type),
            Item::Macro(syn::ItemMacro {
                ident: Some(name), ..
            }) => {
                self.symbols.macros.insert(name.to_string(), self.scope);
                (name, &Visibility::Inherited, Namespace::Macro)
            }
            _ => return,
        };
        self.bind(name.to_string(), visibility, BindingKind::Item(namespace));
    }

    fn import(&mut self, mut path: Segments, tree: &UseTree, visibility: &Visibility) {
        // A re-export alone is not a dependency.
        let is_private = matches!(visibility, Visibility::Inherited);
        let (ident, alias) = match tree {
            UseTree::Path(tree) => {
                path.push(tree.ident.to_string());
                return self.import(path, &tree.tree, visibility);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(path.clone(), tree, visibility);
                }
                return;
            }
            UseTree::Glob(glob) => {
                // Importing the variants of an enum names the enum.
                if is_private {
                    self.refer(
                        glob.star_token.span.start().line,
                        path.clone(),
                        &[Namespace::Type],
                    );
                }
                return self.bind("*".to_owned(), visibility, BindingKind::Import(path));
            }
            UseTree::Name(tree) => (&tree.ident, None),
            UseTree::Rename(tree) => (&tree.ident, Some(tree.rename.to_string())),
        };
        path.push(ident.to_string());
        let name = alias.or_else(|| path.iter().rfind(|segment| *segment != "self").cloned());
        if is_private {
            self.refer(ident.span().start().line, path.clone(), Namespace::ALL);
        }
        self.bind(
            name.unwrap_or_default(),
            visibility,
            BindingKind::Import(path),
        );
    }

    fn refer(&mut self, line: usize, mut path: Segments, namespaces: &'static [Namespace]) {
        if path.len() == 1 && namespaces != [Namespace::Macro] && self.locals.contains(&path[0]) {
            return;
        }
        if path.first().is_some_and(|first| first == "Self") && !self.self_type.is_empty() {
            path.splice(..1, self.self_type.clone());
        }
        self.symbols.references.push(Reference {
            scope: self.scope,
            line,
            path,
            namespaces,
        });
    }

    fn refer_to_path(&mut self, path: &syn::Path, namespaces: &'static [Namespace]) {
        if let Some(first) = path.segments.first() {
            self.refer(first.ident.span().start().line, segments(path), namespaces);
        }
    }

    fn scan(&mut self, stream: &TokenStream) {
        tokens::scan(stream.clone(), &mut |line, path, namespaces| {
            self.refer(line, path, namespaces);
        });
    }

    /// Returns the file of a module and the directory of its children.
    fn locate(&self, module: &syn::ItemMod) -> (String, String) {
        let is_top_level = self.scope == self.file_scope;
        let base = if is_top_level {
            parent(self.file())
        } else {
            &self.dir
        };
        let explicit = module
            .attrs
            .iter()
            .find(|attr| attr.path().is_ident("path"))
            .and_then(|attr| syntax::string_value(&attr.meta.require_name_value().ok()?.value))
            .map(|path| join(base, &path));
        let dir = join(&self.dir, &module.ident.unraw().to_string());
        match explicit {
            _ if module.content.is_some() => (self.file().to_owned(), explicit.unwrap_or(dir)),
            Some(file) => (file.clone(), parent(&file).to_owned()),
            None if self.repo.exists(&join(&dir, "mod.rs")) => (join(&dir, "mod.rs"), dir),
            None => (format!("{dir}.rs"), dir),
        }
    }
}

fn segments(path: &syn::Path) -> Segments {
    let root = path.leading_colon.map(|_| String::new());
    let names = path
        .segments
        .iter()
        .map(|segment| segment.ident.to_string());
    root.into_iter().chain(names).collect()
}

impl Visit<'_> for Collector<'_> {
    fn visit_item(&mut self, item: &Item) {
        if !syntax::is_test_item(item) {
            self.define(item);
            self.nested(|this| visit::visit_item(this, item));
        }
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        let (file, dir) = self.locate(module);
        let scope = self.add_scope(file, false);
        self.bind(
            module.ident.to_string(),
            &module.vis,
            BindingKind::Module(scope),
        );
        if module.content.is_none() {
            return self.pending.push((scope, dir));
        }
        self.scope = scope;
        let outer = mem::replace(&mut self.dir, dir);
        visit::visit_item_mod(self, module);
        self.dir = outer;
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        let root = item.leading_colon.iter().map(|_| String::new()).collect();
        self.import(root, &item.tree, &item.vis);
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        let owner = match &*block.self_ty {
            syn::Type::Path(owner) => segments(&owner.path),
            _ => Vec::new(),
        };
        for item in block.items.iter().filter(|_| block.trait_.is_none()) {
            let name = match item {
                ImplItem::Const(item) => item.ident.to_string(),
                ImplItem::Fn(item) => item.sig.ident.to_string(),
                _ => continue,
            };
            self.symbols.members.push(Member {
                scope: self.scope,
                owner: owner.clone(),
                name,
            });
        }
        let outer = mem::replace(&mut self.self_type, owner);
        visit::visit_item_impl(self, block);
        self.self_type = outer;
    }

    fn visit_impl_item(&mut self, item: &ImplItem) {
        if !syntax::is_test_member(item) {
            self.nested(|this| visit::visit_impl_item(this, item));
        }
    }

    fn visit_field(&mut self, field: &syn::Field) {
        if !syntax::is_test_only(&field.attrs) {
            visit::visit_field(self, field);
        }
    }

    fn visit_field_value(&mut self, field: &syn::FieldValue) {
        if !syntax::is_test_only(&field.attrs) {
            visit::visit_field_value(self, field);
        }
    }

    fn visit_block(&mut self, block: &syn::Block) {
        self.nested(|this| {
            if block
                .stmts
                .iter()
                .any(|stmt| matches!(stmt, syn::Stmt::Item(_)))
            {
                this.scope = this.add_scope(this.file().to_owned(), true);
            }
            visit::visit_block(this, block);
        });
    }

    fn visit_local(&mut self, local: &syn::Local) {
        // The initializer does not see the new variables.
        if let Some(init) = &local.init {
            self.visit_local_init(init);
        }
        self.visit_pat(&local.pat);
    }

    fn visit_expr(&mut self, expr: &Expr) {
        match expr {
            Expr::Let(binding) => {
                self.visit_expr(&binding.expr);
                self.visit_pat(&binding.pat);
            }
            Expr::ForLoop(each) => self.nested(|this| {
                this.visit_expr(&each.expr);
                this.visit_pat(&each.pat);
                this.visit_block(&each.body);
            }),
            Expr::Closure(_) | Expr::If(_) | Expr::While(_) => {
                self.nested(|this| visit::visit_expr(this, expr));
            }
            _ => visit::visit_expr(self, expr),
        }
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        self.nested(|this| visit::visit_arm(this, arm));
    }

    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        let name = pattern.ident.to_string();
        if name.starts_with(char::is_uppercase) {
            self.refer(
                pattern.ident.span().start().line,
                vec![name],
                Namespace::EXPRESSION,
            );
        } else {
            self.locals.push(name);
        }
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_type_param(&mut self, param: &syn::TypeParam) {
        self.locals.push(param.ident.to_string());
        visit::visit_type_param(self, param);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        if matches!(&*call.receiver, Expr::Path(receiver) if receiver.path.is_ident("self")) {
            let path = vec!["Self".to_owned(), call.method.to_string()];
            self.refer(call.method.span().start().line, path, &[Namespace::Value]);
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.refer_to_path(path, Namespace::EXPRESSION);
        visit::visit_path(self, path);
    }

    /// The path in `pub(in path)` is not a use.
    fn visit_visibility(&mut self, _: &Visibility) {}

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.refer_to_path(&call.path, &[Namespace::Macro]);
        let Some(arguments) = syntax::macro_arguments(call) else {
            return self.scan(&call.tokens);
        };
        for argument in &arguments {
            match argument {
                Expr::Assign(named) => self.visit_expr(&named.right),
                Expr::Lit(syn::ExprLit {
                    lit: syn::Lit::Str(format),
                    ..
                }) => {
                    for name in tokens::captured_constants(&format.value()) {
                        self.refer(format.span().start().line, vec![name], &[Namespace::Value]);
                    }
                }
                _ => self.visit_expr(argument),
            }
        }
    }

    fn visit_attribute(&mut self, attr: &syn::Attribute) {
        // Derive macros always come from another crate.
        if let syn::Meta::List(list) = &attr.meta
            && !list.path.is_ident("derive")
        {
            self.scan(&list.tokens);
        }
    }
}
