//! The command `serve`: a database server behind endpoints, with replicas and fail-over.

#[cfg(feature = "serve")]
mod endpoint;
mod endpoint_arguments;

#[cfg(feature = "serve")]
mod replica;

#[cfg(feature = "serve")]
mod status;
