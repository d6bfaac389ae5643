//! Builds the REST API from the same services as the gRPC servers.

use std::sync::Arc;

use convoy_admin::objects::{credentials, signing_keys, suppressions, tenants};
use convoy_admin::{Ports, Service};
use convoy_rest::{Api, Services};

/// The REST API of the node behind `ports`.
pub(super) fn api(ports: &Arc<Ports>) -> Api {
    let services = Services {
        tenants: Arc::new(tenants::Service::new(Arc::clone(ports))),
        credentials: Arc::new(credentials::Service::new(Arc::clone(ports))),
        signing_keys: Arc::new(signing_keys::Service::new(Arc::clone(ports))),
        suppressions: Arc::new(suppressions::Service::new(Arc::clone(ports))),
        queue: Arc::new(Service::new(Arc::clone(ports))),
    };
    let directory = ports.meta.cluster().borrow().directory.clone();
    Api::new(services, directory)
}
