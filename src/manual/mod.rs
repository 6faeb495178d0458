// A page defines its links as relative paths, for a git host and mdBook. Of two definitions of a label the first one counts, so
// rustdoc gets its own before each page. tests/manual.rs derives them from the pages. Doc tests go without them, and so keep the
// line numbers of their page.
#![doc = "Guides and reference for programmers and database operators.\n\n"]
#![cfg_attr(not(doctest), doc = include_str!("rustdoc_links.txt"))]
#![doc = include_str!("README.md")]

macro_rules! modules {
    ($($(#[$condition:meta])? $page:ident)*) => {$(
        $(#[$condition])?
        #[cfg_attr(not(doctest), doc = include_str!("rustdoc_links.txt"))]
        #[doc = include_str!(concat!(stringify!($page), ".md"))]
        pub mod $page {}
    )*};
}

// overview.md is the front page of the crate. A page whose examples need a feature is tested only with that feature.
modules! {
    first_store
    first_postgresql
    is_it_for_me
    #[cfg_attr(doctest, cfg(feature = "redb"))]
    from_redb
    glossary
    tables
    #[cfg_attr(doctest, cfg(feature = "serde"))]
    own_types
    watches
    files
    pages
    past_states
    forks
    errors
    members
    #[cfg_attr(doctest, cfg(feature = "sqlite"))]
    sqlite
    sqlite_drivers
    disks
    servers
    mount
    cluster
    moving
    rehearsals
    server_history
    endpoints
    replicas
    sites
    logins
    production
    monitoring
    replace_a_disk
    full_disks
    cold
    #[cfg_attr(doctest, cfg(feature = "backup"))]
    backup
    stores
    standbys
    #[cfg_attr(doctest, cfg(feature = "backup"))]
    synchronous
    encryption
    key_services
    upgrade
    troubleshooting
    torture
    commands
    options
    limits
    format
    performance
    architecture
    protocol
    testing
}
