//! Lists objects page by page. A page token is the name of the last object of the previous page.

use convoy_proto::objects::ListRequest;
use convoy_state::meta::directory::Object;
use tonic::Status;

use super::commit::{check_tenant, directory};
use crate::ports::Ports;

const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE_SIZE: usize = 1000;

/// One page of objects, and the token of the next page, which is empty after the last.
pub(crate) fn page<T: Object>(
    ports: &Ports,
    request: &ListRequest,
) -> Result<(Vec<T>, String), Status> {
    let size = match usize::try_from(request.page_size) {
        Ok(0) => DEFAULT_PAGE_SIZE,
        Ok(size) if size <= MAX_PAGE_SIZE => size,
        _ => {
            let text = format!("a page has at most {MAX_PAGE_SIZE} items");
            return Err(Status::invalid_argument(text));
        }
    };
    let tenant = request.tenant.as_deref();
    check_tenant(ports, tenant.unwrap_or_default())?;
    let entries = directory(ports).page::<T>(tenant, &request.page_token, size + 1);
    let items: Vec<T> = entries.iter().take(size).map(|entry| entry.value.clone()).collect();
    let last = items.last().filter(|_| entries.len() > size);
    let token = last.map(|last| last.name().to_owned()).unwrap_or_default();
    Ok((items, token))
}
