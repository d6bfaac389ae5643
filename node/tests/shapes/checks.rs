//! The macros that turn a listing of released items into code that uses each item as a dependent
//! program could. The code is only compiled, never run.

/// Stands for a value of type `T`.
pub(super) fn any<T>() -> T {
    unreachable!("the checks are never run")
}

/// Structs without private fields: each has exactly these fields, with these types. rustc reports
/// any additional field as "pattern requires `..` due to inaccessible fields".
macro_rules! structs {
    ($($name:ty { $($field:tt: $type:ty),* $(,)? })*) => {
        $(const _: () = {
            type Listed = $name;
            fn check(value: &Listed) {
                let Listed { $($field: _),* } = value;
                // Unlike a reference, a pointer does not coerce through `Deref`.
                $(let _: *const $type = &raw const value.$field;)*
            }
        };)*
    };
}

/// Structs with private fields: each has at least these public fields, with these types.
macro_rules! open_structs {
    ($($name:ty { $($field:tt: $type:ty),* $(,)? })*) => {
        $(const _: () = {
            fn check(_value: &$name) {
                $(let _: *const $type = &raw const _value.$field;)*
            }
        };)*
    };
}

/// Enums: each has exactly these variants, with exactly these fields.
macro_rules! enums {
    ($($name:ty {
        $($variant:ident $(($($item:ty),* $(,)?))? $({ $($field:ident: $type:ty),* $(,)? })?),*
        $(,)?
    })*) => {
        $(const _: () = {
            type Listed = $name;
            fn check(value: Listed) {
                match value {
                    $(Listed::$variant $(($(wildcard!($item)),*))? $({ $($field: _),* })? => {
                        let _ = Listed::$variant
                            $(($(any::<$item>()),*))? $({ $($field: any::<$type>()),* })?;
                    })*
                }
            }
        };)*
    };
}

macro_rules! wildcard {
    ($type:ty) => {
        _
    };
}

/// Constants and unit structs: each is a value of this type.
macro_rules! constants {
    ($($name:path: $type:ty;)*) => {
        $(const _: () = {
            fn check() {
                let _: *const $type = &$name;
            }
        };)*
    };
}

/// Type aliases: each stands for this type.
macro_rules! aliases {
    ($($name:ty = $type:ty;)*) => {
        $(const _: *const $type = std::ptr::null::<$name>();)*
    };
}

/// Functions: each accepts these arguments and returns this type. An `impl Trait` is listed as one
/// type that has the trait if it is an argument, and as `dyn Trait` if it is the result.
macro_rules! functions {
    ($($($name:ident)::+ ($($argument:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        $(const _: () = {
            fn check() {
                let _: Box<or_unit!($($result)?)> = Box::new($($name)::+($(any::<$argument>()),*));
            }
        };)*
    };
}

/// The methods of types, listed like [`functions`] with the receiver as the first argument.
macro_rules! methods {
    ($($owner:ty {
        $($name:ident $(<$generic:ty>)? ($($argument:ty),* $(,)?) $(-> $result:ty)?;)*
    })*) => {
        $(const _: () = {
            trait Listed {
                fn check_methods();
            }
            impl Listed for $owner {
                fn check_methods() {
                    $(let _: Box<or_unit!($($result)?)> =
                        Box::new(Self::$name $(::<$generic>)? ($(any::<$argument>()),*));)*
                }
            }
        };)*
    };
}

macro_rules! or_unit {
    () => {
        ()
    };
    ($type:ty) => {
        $type
    };
}

/// Trait implementations: each of these types has all of these traits.
macro_rules! implementations {
    ($([$($bound:path),+ $(,)?] for $($type:ty),+;)*) => {
        $(const _: () = {
            fn has_traits<T: $($bound +)+>() {}
            fn check() {
                $(has_traits::<$type>();)+
            }
        };)*
    };
}

/// A trait, after those of its supertraits that are Convoy's. One type implements only the required
/// methods, and another also overrides the provided ones.
macro_rules! implement {
    (
        $(#[$derive:meta])?
        $(impl $name:path { $($required:tt)* } $(provided { $($provided:tt)* })?)+
    ) => {
        const _: () = {
            $(#[$derive])?
            struct Minimal;
            $(impl $name for Minimal { bodies! { $($required)* } })+

            $(#[$derive])?
            struct Complete;
            $(impl $name for Complete { bodies! { $($required)* $($($provided)*)? } })+
        };
    };
}

macro_rules! bodies {
    ($($($word:ident)+ $(<$($lifetime:lifetime),+>)? ($($argument:tt)*) $(-> $result:ty)?;)*) => {
        $($($word)+ $(<$($lifetime),+>)? ($($argument)*) $(-> $result)? { any() })*
    };
}

/// The server trait of a gRPC service, with the item type of each stream of responses. It is
/// implemented with and without its provided calls.
macro_rules! service {
    ($name:path { $($required:tt)* } provided { $($provided:tt)* }) => {
        service! { $name { $($required)* } }
        service! { $name { $($required)* $($provided)* } }
    };
    ($name:path {
        $($call:ident($request:ty) -> $response:ty $(where $stream:ident: $item:ty)?;)*
    }) => {
        const _: () = {
            struct Listed;
            #[tonic::async_trait]
            impl $name for Listed {
                $(
                    $(type $stream = tonic::codegen::BoxStream<$item>;)?
                    async fn $call(
                        &self,
                        _: tonic::Request<$request>,
                    ) -> Result<tonic::Response<$response>, tonic::Status> {
                        any()
                    }
                )*
            }
        };
    };
}
