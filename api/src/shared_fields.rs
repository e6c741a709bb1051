//! Lets a struct and its frozen predecessor share one list of fields (ADR 0032).

/// Declares a struct as it is written, and a macro that knows the fields that are not marked `#[added]`.
///
/// A field's attributes must be in this order: documentation, `added`, `serde`, `cfg_attr`. If the macro is named
/// `fields`, it has these forms:
/// - `fields!({ #[derive(Debug)] pub struct Frozen })` declares the predecessor. The types of its fields are looked up
///   at that place, and their schema attributes are left out.
/// - `fields!(widen Frozen => Successor)` implements `From`, with defaults for the added fields.
/// - `fields!(narrow Successor => Frozen)` implements `From`, and drops the added fields.
macro_rules! shared_fields {
    ($fields:ident: $(#[$($attribute:tt)*])* pub struct $Name:ident { $($body:tt)* }) => {
        shared_fields!(@split $fields { $(#[$($attribute)*])* pub struct $Name } {} {} $($body)*);
    };
    // These two rules move the next field to the list of all fields. The second also adds it to the shared ones.
    (
        @split $fields:ident $head:tt { $($all:tt)* } $shared:tt
        $(#[doc $($doc:tt)*])* #[added] $(#[$($other:tt)*])* pub $field:ident: $Type:ty, $($rest:tt)*
    ) => {
        shared_fields!(
            @split $fields $head { $($all)* $(#[doc $($doc)*])* $(#[$($other)*])* pub $field: $Type, } $shared $($rest)*
        );
    };
    (
        @split $fields:ident $head:tt { $($all:tt)* } { $($shared:tt)* }
        $(#[doc $($doc:tt)*])* $(#[serde $serde:tt])* $(#[cfg_attr $schema:tt])* pub $field:ident: $Type:ty, $($rest:tt)*
    ) => {
        shared_fields!(
            @split $fields $head
            { $($all)* $(#[doc $($doc)*])* $(#[serde $serde])* $(#[cfg_attr $schema])* pub $field: $Type, }
            { $($shared)* $(#[doc $($doc)*])* $(#[serde $serde])* pub $field: $Type, }
            $($rest)*
        );
    };
    (@split $fields:ident $head:tt $all:tt { $($(#$attribute:tt)* pub $field:ident: $Type:ty,)* }) => {
        shared_fields!(@declare $head $all);

        macro_rules! $fields {
            ($frozen:tt) => {
                $crate::shared_fields::shared_fields!(@declare $frozen { $($(#$attribute)* pub $field: $Type,)* });
            };
            (widen $From:ty => $To:ty) => {
                impl From<$From> for $To {
                    fn from(from: $From) -> Self {
                        Self { $($field: from.$field,)* ..Self::default() }
                    }
                }
            };
            (narrow $From:ty => $To:ty) => {
                impl From<$From> for $To {
                    fn from(from: $From) -> Self {
                        Self { $($field: from.$field,)* }
                    }
                }
            };
        }
        #[allow(unused_imports, reason = "the predecessor can be in the same module")]
        pub(crate) use $fields;
    };
    (@declare { $($head:tt)* } $body:tt) => {
        $($head)* $body
    };
}
pub(crate) use shared_fields;
