//! Prints the declarations of types as text that resembles a `.proto` file.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use super::{Format, Value};

/// The definitions of some root types and of all types in them. Only tests build it, so it panics on a declaration that
/// is wrong: two fields with one number, or two different types with one name.
#[derive(Default)]
pub struct Schema {
    /// The purpose and the type of each root.
    roots: Vec<(String, String)>,
    /// The text of each definition by its name. It is empty while the fields are added.
    definitions: BTreeMap<String, String>,
    /// The fields of the message that is being described: number, type and name.
    fields: Vec<(u32, String, String)>,
}

impl Schema {
    /// Adds a type that is stored or sent on its own: `schema.add_root::<Job>("job document");`
    pub fn add_root<T: Value>(&mut self, purpose: &str) {
        let name = T::describe(self);
        self.roots.push((purpose.to_owned(), name));
    }

    /// Adds a root that has no type of its own, with the fields that `describe` adds.
    pub(crate) fn add_root_message(&mut self, name: &str, describe: impl FnOnce(&mut Self)) {
        let words = name.split(' ').map(|word| word[..1].to_uppercase() + &word[1..]);
        let message = self.add_message(words.collect::<String>() + "Record", describe);
        self.roots.push((name.to_owned(), message));
    }

    /// Adds a message with the fields that `describe` adds. Returns its name.
    pub fn add_message(&mut self, name: String, describe: impl FnOnce(&mut Self)) -> String {
        let before = self.definitions.insert(name.clone(), String::new());
        if before.as_ref().is_some_and(String::is_empty) {
            // The message contains itself.
            return name;
        }
        let outer = std::mem::take(&mut self.fields);
        describe(self);
        let fields = std::mem::replace(&mut self.fields, outer);
        let mut text = format!("message {name} {{\n");
        for (at, (number, kind, field)) in fields.iter().enumerate() {
            let is_new = fields[..at].iter().all(|earlier| earlier.0 != *number);
            assert!(is_new, "two fields of {name} have the number {number}");
            let _ = writeln!(text, "  {kind} {field} = {number};");
        }
        self.define(name, before, text)
    }

    /// Adds an enum without data. Returns its name.
    pub fn add_enum<T>(&mut self, variants: &[(u32, &str)]) -> String {
        let name = Self::name_of::<T>();
        let mut text = format!("enum {name} {{\n");
        for (number, variant) in variants {
            let _ = writeln!(text, "  {variant} = {number};");
        }
        let before = self.definitions.remove(&name);
        self.define(name, before, text)
    }

    fn define(&mut self, name: String, before: Option<String>, text: String) -> String {
        assert!(before.is_none_or(|before| before == text), "two types are named {name}");
        self.definitions.insert(name.clone(), text);
        name
    }

    /// Adds a field to the current message.
    pub fn add_field(&mut self, kind: &str, name: &str, number: u32) {
        self.fields.push((number, kind.to_owned(), name.to_owned()));
    }

    /// Adds the fields that `describe` adds to the current message, as members of `name`.
    pub(super) fn add_inline(&mut self, name: &str, describe: impl FnOnce(&mut Self)) {
        let first = self.fields.len();
        describe(self);
        for field in &mut self.fields[first..] {
            field.2 = format!("{name}.{}", field.2);
        }
    }

    /// For the macros, which know the names of fields but not their types: the compiler infers `T` from the use of the
    /// result, which is always `None`.
    #[doc(hidden)]
    pub fn add_inferred<F: Format<T>, T>(&mut self, number: u32, name: &str) -> Option<T> {
        F::describe(number, name, self);
        None
    }

    /// Like [`Self::add_inferred`], for a variant whose content is a `T`.
    #[doc(hidden)]
    pub fn add_inferred_variant<T: Value>(&mut self, number: u32, name: &str) -> Option<T> {
        let kind = format!("oneof {}", T::describe(self));
        self.add_field(&kind, name, number);
        None
    }

    /// The name of a type without paths.
    pub fn name_of<T>() -> String {
        let parts = std::any::type_name::<T>().split_inclusive(['<', '(', ' ']);
        parts.filter_map(|part| part.rsplit("::").next()).collect()
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (purpose, name) in &self.roots {
            writeln!(f, "// {purpose}: {name}")?;
        }
        self.definitions.values().try_for_each(|text| writeln!(f, "\n{text}}}"))
    }
}
