//! The names that one crate defines and uses.

use std::collections::BTreeMap;

/// An index into [`Symbols::scopes`]. The crate root is 0.
pub(crate) type ScopeId = usize;

/// The segments of a path. A leading `::` is an empty segment.
pub(crate) type Segments = Vec<String>;

#[derive(Default)]
pub(crate) struct Symbols {
    pub(crate) scopes: Vec<Scope>,
    pub(crate) references: Vec<Reference>,
    pub(crate) members: Vec<Member>,
    /// `macro_rules!` macros, which can be called without an import.
    pub(crate) macros: BTreeMap<String, ScopeId>,
}

/// A module, or a block that contains items.
#[derive(Default)]
pub(crate) struct Scope {
    pub(crate) file: String,
    pub(crate) parent: Option<ScopeId>,
    pub(crate) is_block: bool,
    /// Glob imports are under the name `*`.
    pub(crate) bindings: BTreeMap<String, Vec<Binding>>,
}

pub(crate) struct Binding {
    pub(crate) kind: BindingKind,
    pub(crate) is_private: bool,
}

pub(crate) enum BindingKind {
    Module(ScopeId),
    Item(Namespace),
    Import(Segments),
}

/// One name can mean a module or type, a value and a macro at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Namespace {
    Type,
    Value,
    Macro,
}

impl Namespace {
    pub(crate) const ALL: &[Self] = &[Self::Type, Self::Value, Self::Macro];
    /// Tuple and unit structs are recorded as types only, but can be expressions.
    pub(crate) const EXPRESSION: &[Self] = &[Self::Type, Self::Value];
}

/// A use of a path.
pub(crate) struct Reference {
    pub(crate) scope: ScopeId,
    pub(crate) line: usize,
    pub(crate) path: Segments,
    /// Where to look for the last segment.
    pub(crate) namespaces: &'static [Namespace],
}

/// A function or constant of an inherent `impl`, which need not be in the file of its type.
pub(crate) struct Member {
    pub(crate) scope: ScopeId,
    pub(crate) owner: Segments,
    pub(crate) name: String,
}
