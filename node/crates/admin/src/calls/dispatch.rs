//! The macros that turn the table of calls into code.

/// Generates `Services`, `ENTRIES` and, for each service, the implementation of its tonic trait, a
/// type with one `Call` constant per call and a module with the trait `Methods`.
macro_rules! services {
    (
        |$this:ident, $ports:ident, $scope:ident, $is_tenant:ident, $author:ident, $input:ident|
        $($service:ident($name:literal) in $field:ident:
            $package:ident::$server:ident::$tonic:ident for $implementation:ty
        $(where { $($import:item)* })? {
            $($role:ident $([$($cost:tt)+])?:
                $method:ident($request:ty) -> $reply:ty $(as $stream:ident)?
                $(, $verb:literal)? $(= $work:expr)? $(=> $whole:expr)?;)*
        })*
    ) => {
        /// The services that a [`Client`](crate::client::Client) calls.
        pub struct Services {
            $(
                #[doc = concat!("The implementation of `", $name, "`.")]
                pub $field: std::sync::Arc<dyn $field::Methods>,
            )*
        }

        /// Every call in the table.
        pub(crate) const ENTRIES: &[Entry] = &[$($(
            ($name, stringify!($method), if_node!($role { None } else { Some(Role::$role) })),
        )*)*];

        $(
            #[doc = concat!("The calls of `", $name, "`.")]
            pub enum $service {}

            #[doc = concat!("The in-process interface of `", $name, "`.")]
            pub mod $field {
                use convoy_proto::$package::*;

                #[allow(unused_imports, reason = "not every service needs them")]
                use {super::Stream, futures_util::FutureExt as _};
                use std::future::ready;

                use super::{Call, Pending};
                use $crate::rpc::{caller, fan_out::Scope, gate, redaction, reply::Reply};
                $($($import)*)?

                #[allow(unused_variables, reason = "a row uses only some of the variables")]
                #[tonic::async_trait]
                impl $server::$tonic for $implementation {$(
                    $(type $stream = $reply;)?

                    // Every call passes here, whether it comes over gRPC or is made in process.
                    async fn $method(&self, $input: tonic::Request<$request>) -> Reply<$reply> {
                        let ($this, $ports) = (self, &self.ports);
                        let cost = cost!($($($cost)+)?);
                        let (call, mut $input) = (concat!($name, "/", stringify!($method)), $input);
                        let _turn = gate::enter($ports, call, cost, $input.extensions_mut()).await?;
                        let ($scope, $is_tenant) = (Scope::of(&$input), caller::is_tenant(&$input));
                        let is_redacted = redaction::applies_to(&$input);
                        let reply: Reply<$reply> = run_row!(
                            $ports, $author, $input, $($verb)? $(= $work)? $(=> $whole)?
                        );
                        let mut response = reply?;
                        if is_redacted {
                            redaction::redact_reply(response.get_mut());
                        }
                        Ok(response)
                    }
                )*}

                /// The service's methods. Unlike with the tonic trait, an implementation may leave
                /// some out, and these then fail as they do on a gRPC server that lacks them.
                pub trait Methods: Send + Sync {
                    /// The node whose gate the calls pass, if there is one.
                    fn ports(&self) -> Option<&$crate::Ports> { None }
                    $(
                        /// The gRPC method of this name.
                        fn $method(&self, _: tonic::Request<$request>) -> Pending<'_, $reply> {
                            let status = tonic::Status::unimplemented(stringify!($method));
                            Box::pin(ready(Err(status)))
                        }
                    )*
                }

                impl Methods for $implementation {
                    fn ports(&self) -> Option<&$crate::Ports> { Some(&self.ports) }
                    $(fn $method(&self, request: tonic::Request<$request>) -> Pending<'_, $reply> {
                        $server::$tonic::$method(self, request)
                    })*
                }

                #[allow(non_upper_case_globals, reason = "a call has the name of its method")]
                #[allow(unused_variables, reason = "few costs depend on the request")]
                impl super::$service {
                    /// The full gRPC name of the service.
                    pub const NAME: &str = $name;
                    $(if_node! { $role {} else {
                        /// The gRPC call of this name.
                        pub const $method: Call<$request, $reply> = Call {
                            service: $name,
                            role: convoy_base::id::Role::$role,
                            cost: || {
                                let $input = tonic::Request::new(<$request>::default());
                                cost!($($($cost)+)?)
                            },
                            start: |services, request| services.$field.$method(request),
                        };
                    }})*
                }
            }
        )*
    };
}

/// The cost of a row, if it declares one.
macro_rules! cost {
    () => { None };
    ($($cost:tt)+) => { Some($crate::ports::call_quota::Cost::$($cost)+) };
}

/// Runs the future of a row, in each of a row's three forms.
macro_rules! run_row {
    ($ports:ident, $author:ident, $request:ident, = $work:expr) => {{
        let $request = $request.into_inner();
        $crate::rpc::reply::reply($work).await
    }};
    ($ports:ident, $author:ident, $request:ident, => $work:expr) => {
        Box::pin($work).await
    };
    ($ports:ident, $author:ident, $request:ident, $verb:literal = $work:expr) => {{
        let action = $crate::actions::Action::begin($ports, $verb, &$request).await;
        let ($author, $request) = (action.author(), $request.into_inner());
        action.run($work).await
    }};
}

/// Expands to the first block if only nodes may make a call, and otherwise to the second.
macro_rules! if_node {
    (Node { $($node:tt)* } else $other:tt) => { $($node)* };
    ($role:ident $node:tt else { $($other:tt)* }) => { $($other)* };
}
