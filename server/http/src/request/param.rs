//! Defines [`Param`]: what a parameter's Rust type does not say about it, such as its bounds and its header.

use coracle_api::{ErrorCode, Span};

use crate::request::field::Input;

/// The syntax and the bounds of a value. All bounds are inclusive.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// Text with a minimum and a maximum length in bytes.
    Text(usize, usize),
    /// A name: 1 to 512 bytes, without control characters.
    Name,
    Flag,
    Number(u64, u64),
    Integer(i64, i64),
    Duration(Span, Span),
    Word(&'static [&'static str]),
    Session,
    /// Resource types that have events, separated by commas.
    ResourceTypes,
    /// Text that its reader parses further. The regular expression is for the document.
    Pattern(&'static str),
}

/// Validates a value, and returns the detail of the error.
type Check = fn(&str) -> Result<(), String>;

/// The definition of a parameter, or of a group of them. Each field has a builder method.
#[derive(Clone, Copy)]
pub struct Param {
    pub name: &'static str,
    pub kind: Kind,
    pub description: &'static str,
    pub required: bool,
    pub repeats: bool,
    pub header: Option<(&'static str, &'static str)>,
    pub requires: &'static str,
    pub example: &'static str,
    pub default: Option<u64>,
    pub check: Option<Check>,
    pub when: Option<fn(&Input<'_>) -> bool>,
    pub not_for_watch: bool,
    pub documents: &'static [&'static str],
    pub problems: &'static [ErrorCode],
}

/// A parameter whose kind follows from its type.
pub const fn param() -> Param {
    text(0, usize::MAX)
}

pub const fn text(min: usize, max: usize) -> Param {
    Param::new(Kind::Text(min, max))
}

pub const fn name() -> Param {
    Param::new(Kind::Name)
}

pub const fn number(min: u64, max: u64) -> Param {
    Param::new(Kind::Number(min, max))
}

pub const fn positive() -> Param {
    number(1, u64::MAX)
}

pub const fn duration(min: Span, max: Span) -> Param {
    Param::new(Kind::Duration(min, max))
}

pub const fn one_of(words: &'static [&'static str]) -> Param {
    Param::new(Kind::Word(words))
}

pub const fn pattern(pattern: &'static str) -> Param {
    Param::new(Kind::Pattern(pattern))
}

impl Param {
    pub const fn new(kind: Kind) -> Self {
        Self {
            name: "",
            kind,
            description: "",
            required: false,
            repeats: false,
            header: None,
            requires: "",
            example: "",
            default: None,
            check: None,
            when: None,
            not_for_watch: false,
            documents: &[],
            problems: &[],
        }
    }

    /// Completes the definition with a field's name, comment and type. It is evaluated at compile time.
    pub const fn for_field(self, field: &'static str, comment: &'static str, of_type: Kind) -> Self {
        let kind = match (self.kind, of_type) {
            (Kind::Text(0, usize::MAX), _) => of_type,
            (_, Kind::Text(..))
            | (Kind::Number(..), Kind::Number(..))
            | (Kind::Integer(..), Kind::Integer(..))
            | (Kind::Duration(..), Kind::Duration(..))
            | (Kind::Word(_), Kind::Word([])) => self.kind,
            _ => panic!("the parameter's definition does not fit the field's type"),
        };
        let description = if comment.is_empty() { self.description } else { comment.trim_ascii() };
        Self { name: if self.name.is_empty() { field } else { self.name }, kind, description, ..self }
    }

    /// Sets the name, if it is not that of the field.
    pub const fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Sets the description of a shared definition. A comment on the field replaces it.
    pub const fn description(self, description: &'static str) -> Self {
        Self { description, ..self }
    }

    /// Documents an `Option` as required, because the handler has its own error for `None`.
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Sets the equivalent header, and an example of its value.
    pub const fn header(self, name: &'static str, example: &'static str) -> Self {
        Self { header: Some((name, example)), ..self }
    }

    /// Documents another parameter that this one needs, such as `watch=true`.
    pub const fn requires(self, requires: &'static str) -> Self {
        Self { requires, ..self }
    }

    /// Sets a valid value, for the document and its tests. By default, one is derived from the kind.
    pub const fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    /// Sets the value of a number that is not given.
    pub const fn or(self, default: u64) -> Self {
        Self { default: Some(default), ..self }
    }

    /// Replaces the validation that the kind implies for text.
    pub const fn check(self, check: Check) -> Self {
        Self { check: Some(check), ..self }
    }

    /// Accepts the parameter only in some requests. In others, it is unknown and the field has its default.
    pub const fn when(self, condition: fn(&Input<'_>) -> bool) -> Self {
        Self { when: Some(condition), ..self }
    }

    /// Rejects the parameter in a watch, with advice on what to do instead.
    pub const fn not_for_watch(self) -> Self {
        Self { not_for_watch: true, ..self }
    }

    /// Documents only these parameters of a group, in this order.
    pub const fn documents(self, documents: &'static [&'static str]) -> Self {
        Self { documents, ..self }
    }

    /// Documents the errors that the parameter makes possible.
    pub const fn problems(self, problems: &'static [ErrorCode]) -> Self {
        Self { problems, ..self }
    }
}
