//! Reads the bundle of configuration files in a request.

use convoy_config::{Bundle, SystemFiles};
use convoy_proto::admin as proto;
use convoy_state::meta::model::Configuration;
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::reply::{off_thread, refused};

/// Converts the files of a request to a bundle.
pub(crate) async fn bundle(files: Vec<proto::ConfigFile>) -> Result<Bundle, Status> {
    of_files(files.into_iter().map(|file| (file.name, file.text)).collect()).await
}

/// Makes a bundle of the names and texts of files.
pub(crate) async fn of_files(files: Vec<(String, String)>) -> Result<Bundle, Status> {
    off_thread(move || Bundle::new(files)).await?.map_err(refused)
}

/// The includes that a bundle refers to but does not contain.
pub(crate) async fn missing(bundle: &Bundle, asked: Vec<String>) -> Result<Vec<String>, Status> {
    let bundle = bundle.clone();
    off_thread(move || bundle.missing(&asked)).await
}

/// Adds sealed copies of the files that a bundle names. Also returns those that this node lacks.
pub(super) async fn with_copies(
    ports: &Ports,
    bundle: Bundle,
    previous: &Configuration,
) -> Result<(Bundle, Vec<String>), Status> {
    let (previous, config) = (previous.files.clone(), ports.runtime.config());
    off_thread(move || {
        let previous = Bundle::new(previous).unwrap_or_default();
        bundle.with_copies(&previous, &config.sealing.keys, &SystemFiles)
    })
    .await
}
