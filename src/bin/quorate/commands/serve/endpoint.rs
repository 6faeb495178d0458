//! The addresses to which clients connect.
