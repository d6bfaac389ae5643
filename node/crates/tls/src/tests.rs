//! Interoperability and session resumption tests.

mod dane_interop;
mod interop;
mod resumption;
