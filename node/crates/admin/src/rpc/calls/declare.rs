//! What the table of admin calls generates, and the macro that generates it.

use convoy_base::id::Role;
use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

use super::Services;

/// A call in progress.
pub type Pending<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

/// A call with the request `Q` and the reply `R`, such as [`Admin::status`](super::Admin::status).
pub struct Call<Q, R> {
    /// The full gRPC name of the service.
    pub service: &'static str,
    /// The minimum role of the caller.
    pub role: Role,
    pub(in crate::rpc) start: fn(&Services, Request<Q>) -> Pending<'_, R>,
}

/// Generates `Services` and, for each service, a type with one [`Call`] constant per call and a
/// module with the trait `Methods`. The compiler checks each row against the service's tonic trait.
macro_rules! services {
    ($($service:ident($name:literal) in $field:ident:
        $package:ident::$server:ident::$tonic:ident for $implementation:ty
    {
        $($role:ident: $method:ident($request:ty) -> $reply:ty;)*
    })*) => {
        /// The services that a [`Client`](crate::rpc::client::Client) calls.
        pub struct Services {
            $(
                #[doc = concat!("The implementation of `", $name, "`.")]
                pub $field: std::sync::Arc<dyn $field::Methods>,
            )*
        }

        const IN_PROCESS: &[Entry] = &[$($(($name, stringify!($method), Some(Role::$role)),)*)*];

        $(
            #[doc = concat!("The calls of `", $name, "`.")]
            pub enum $service {}

            #[doc = concat!("The in-process interface of `", $name, "`.")]
            pub mod $field {
                use convoy_schema::$package::*;

                #[allow(unused_imports, reason = "not every service has a stream")]
                use super::{Call, Pending, Stream};

                /// The service's methods. Unlike with the tonic trait, an implementation may leave
                /// some out, and these then fail as they do on a gRPC server that lacks them.
                pub trait Methods: Send + Sync {
                    $(
                        /// The gRPC method of this name.
                        fn $method(&self, _: tonic::Request<$request>) -> Pending<'_, $reply> {
                            let status = tonic::Status::unimplemented(stringify!($method));
                            Box::pin(std::future::ready(Err(status)))
                        }
                    )*
                }

                impl Methods for $implementation {
                    $(fn $method(&self, request: tonic::Request<$request>) -> Pending<'_, $reply> {
                        $server::$tonic::$method(self, request)
                    })*
                }

                #[allow(non_upper_case_globals, reason = "a call has the name of its method")]
                impl super::$service {
                    /// The full gRPC name of the service.
                    pub const NAME: &str = $name;
                    $(
                        /// The gRPC call of this name.
                        pub const $method: Call<$request, $reply> = Call {
                            service: $name,
                            role: convoy_base::id::Role::$role,
                            start: |services, request| services.$field.$method(request),
                        };
                    )*
                }
            }
        )*
    };
}

pub(super) use services;
