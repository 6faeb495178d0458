//! Live replicas.
