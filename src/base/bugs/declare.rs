//! The macro that declares the list of seeded bugs.

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident,)* ; $($(#[$doc_of_tables:meta])* $of_tables:ident,)* ;
     $($(#[$doc_of_units:meta])* $of_units:ident,)*) => {
        /// The seeded bugs: what the engine does wrong when one is switched on.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[cfg(quorate_bugs)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
            $($(#[$doc_of_tables])* $of_tables,)*
            $($(#[$doc_of_units])* $of_units,)*
        }

        #[cfg(quorate_bugs)]
        impl Bug {
            /// All seeded bugs.
            pub const ALL: &[Bug] = &[$(Bug::$bug,)* $(Bug::$of_tables,)* $(Bug::$of_units,)*];

            /// Those that unit tests notice.
            pub const OF_UNITS: &[Bug] = &[$(Bug::$of_units,)*];

            /// Those of tables and transactions. Simulated runs of volumes cannot notice them.
            pub const OF_TABLES: &[Bug] = &[$(Bug::$of_tables,)*];
        }
    };
}
