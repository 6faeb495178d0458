//! Tests of the endpoints. Those with real servers and drivers are in tests/sql.

mod certificates;
mod mocks;
mod packets;
mod proxying;
mod routing;
mod unix_sockets;
