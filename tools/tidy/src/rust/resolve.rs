//! Follows a path through imports, re-exports and globs to its definition.

use std::collections::BTreeMap;
use std::iter::successors;

use super::symbols::{BindingKind, Namespace, Reference, ScopeId, Symbols};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Definition<'a> {
    Module(ScopeId),
    Item(ScopeId, &'a str),
    /// Defined in another crate.
    External,
}

/// The lookups in progress. Globs may import each other, and an import must not find itself.
type Stack<'a> = Vec<(ScopeId, &'a str, Namespace)>;

pub(crate) struct Resolver<'a> {
    symbols: &'a Symbols,
    /// The scope of the `impl` block, by type and member name.
    members: BTreeMap<(Definition<'a>, &'a str), ScopeId>,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(symbols: &'a Symbols) -> Self {
        let mut resolver = Self {
            symbols,
            members: BTreeMap::new(),
        };
        for member in &symbols.members {
            let owner = resolver.resolve(
                member.scope,
                &member.owner,
                Namespace::Type,
                &mut Stack::new(),
            );
            if let Some(owner @ Definition::Item(..)) = owner {
                resolver.members.insert((owner, &member.name), member.scope);
            }
        }
        resolver
    }

    /// Returns the file and name of each item of this crate that a reference names.
    pub(crate) fn definitions(&self, reference: &'a Reference) -> Vec<(&'a str, String)> {
        let file = |scope: ScopeId| self.symbols.scopes[scope].file.as_str();
        let mut found = Vec::new();
        for namespace in reference.namespaces {
            let definition = self.resolve(
                reference.scope,
                &reference.path,
                *namespace,
                &mut Stack::new(),
            );
            let Some(item @ Definition::Item(scope, name)) = definition else {
                continue;
            };
            found.push((file(scope), name.to_owned()));
            if let [_, .., member] = &reference.path[..]
                && let Some(scope) = self.members.get(&(item, member))
            {
                found.push((file(*scope), format!("{name}::{member}")));
            }
        }
        found
    }

    /// Resolves a path up to its first item, so `Type::member` yields the type.
    fn resolve(
        &self,
        from: ScopeId,
        path: &'a [String],
        namespace: Namespace,
        stack: &mut Stack<'a>,
    ) -> Option<Definition<'a>> {
        let (name, prefix) = path.split_last()?;
        let module = if prefix.is_empty() {
            self.module_of(from)
        } else {
            match self.resolve(from, prefix, Namespace::Type, stack)? {
                Definition::Module(module) => module,
                other => return Some(other),
            }
        };
        match name.as_str() {
            "crate" | "self" | "super" if namespace != Namespace::Type => None,
            "crate" => Some(Definition::Module(0)),
            "self" => Some(Definition::Module(module)),
            "super" => {
                let parent = self.symbols.scopes[module].parent?;
                Some(Definition::Module(self.module_of(parent)))
            }
            _ if prefix.is_empty() => Some(self.unqualified(from, name, namespace, stack)),
            _ => self.qualified(module, name, namespace, stack),
        }
    }

    /// Searches the enclosing blocks and their module.
    fn unqualified(
        &self,
        from: ScopeId,
        name: &'a str,
        namespace: Namespace,
        stack: &mut Stack<'a>,
    ) -> Definition<'a> {
        self.ancestors(from)
            .take_while(|scope| self.symbols.scopes[*scope].is_block)
            .chain([self.module_of(from)])
            .find_map(|scope| self.lookup(scope, from, name, namespace, stack))
            .or_else(|| {
                self.macro_named(name)
                    .filter(|_| namespace == Namespace::Macro)
            })
            .unwrap_or(Definition::External)
    }

    fn qualified(
        &self,
        module: ScopeId,
        name: &'a str,
        namespace: Namespace,
        stack: &mut Stack<'a>,
    ) -> Option<Definition<'a>> {
        let is_bound = self.symbols.scopes[module].bindings.contains_key(name);
        let mut lookup = |namespace| self.lookup(module, module, name, namespace, stack);
        if is_bound || Namespace::ALL.iter().any(|other| lookup(*other).is_some()) {
            return lookup(namespace);
        }
        // The code compiles, so this is an exported macro or an item that a macro generates.
        Some(
            self.macro_named(name)
                .unwrap_or(Definition::Item(module, name)),
        )
    }

    /// Searches the bindings of one scope that `viewer` can see. Named bindings shadow globs.
    fn lookup(
        &self,
        scope: ScopeId,
        viewer: ScopeId,
        name: &'a str,
        namespace: Namespace,
        stack: &mut Stack<'a>,
    ) -> Option<Definition<'a>> {
        if stack.contains(&(scope, name, namespace)) {
            return None;
        }
        stack.push((scope, name, namespace));
        let sees_private = self.ancestors(viewer).any(|ancestor| ancestor == scope);
        let visible = |name: &str| {
            let bindings = self.symbols.scopes[scope]
                .bindings
                .get(name)
                .into_iter()
                .flatten();
            bindings
                .filter(|binding| sees_private || !binding.is_private)
                .map(|binding| &binding.kind)
        };
        let named = visible(name).filter_map(|kind| match kind {
            BindingKind::Module(module) => {
                (namespace == Namespace::Type).then_some(Definition::Module(*module))
            }
            BindingKind::Item(own) => (namespace == *own).then_some(Definition::Item(scope, name)),
            BindingKind::Import(path) => self.resolve(scope, path, namespace, stack),
        });
        // The namespace of an external item is unknown, so our own definitions sort first.
        let found = named.min().or_else(|| {
            visible("*").find_map(|kind| {
                let BindingKind::Import(path) = kind else {
                    return None;
                };
                match self.resolve(scope, path, Namespace::Type, stack)? {
                    Definition::Module(module) => {
                        self.lookup(module, scope, name, namespace, stack)
                    }
                    _ => None,
                }
            })
        });
        stack.pop();
        found
    }

    fn macro_named(&self, name: &'a str) -> Option<Definition<'a>> {
        Some(Definition::Item(*self.symbols.macros.get(name)?, name))
    }

    fn ancestors(&self, scope: ScopeId) -> impl Iterator<Item = ScopeId> {
        successors(Some(scope), |scope| self.symbols.scopes[*scope].parent)
    }

    fn module_of(&self, scope: ScopeId) -> ScopeId {
        self.ancestors(scope)
            .find(|scope| !self.symbols.scopes[*scope].is_block)
            .unwrap_or(0)
    }
}
