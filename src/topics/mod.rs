//! The public names, grouped by topic for the documentation. `lib.rs` also exports each of them at the root.

pub mod tables {
    //! Tables, transactions and watches.
    //!
    //! A [`Store`] holds tables, which are ordered maps from keys to values. Read them through a [`ReadTxn`], change them through a
    //! [`WriteTxn`], and follow their changes with a [`Watch`]. See [the guide to tables](crate::manual::tables).

    pub use crate::config::placement::AsPlacement;
    pub use crate::store::api::no_wait::NoWaitStore;
    pub use crate::store::api::range::{Range, RangeKeys};
    pub use crate::store::api::read::{Held, HeldEntry, ReadTable, ReadTxn, TableInfo};
    pub use crate::store::api::run_future::RunFuture;
    pub use crate::store::api::since::{Change, Changes};
    pub use crate::store::api::stats::TableStats;
    pub use crate::store::api::value_stream::ValueWriter;
    pub use crate::store::api::watch::{ChangeBatch, ChangedFuture, Watch};
    pub use crate::store::api::write::{Extract, WriteTable, WriteTxn};
    #[doc(no_inline)]
    pub use crate::{Commit, Store, Table};
}

pub mod values {
    //! The types that tables can store as keys and values.
    //!
    //! [`Value`] lists the built-in types, and [`Key`] describes their sort order. To store other types, see
    //! [the guide to your own types](crate::manual::own_types).

    pub use crate::store::api::counter::Countable;
    pub use crate::store::api::value_stream::StreamValue;
    #[cfg(feature = "serde")]
    pub use crate::store::types::serialized::{Json, Postcard};
    pub use crate::store::types::{AsValue, Decoder, Encoder, Key, KeyPrefix, KeyRange, Updatable, Value};
}

pub mod files {
    //! Files in a store.
    //!
    //! A [`File`] commits each write separately. [`ReadFile`] and [`WriteFile`] belong to a transaction, so files and tables can change
    //! together. See [the guide to files](crate::manual::files).

    pub use crate::store::api::file::{FileInfo, ReadFile};
    pub use crate::store::api::file_handle::File;
    pub use crate::store::api::write_file::WriteFile;
}

pub mod pages {
    //! Volumes and their pages, the layer beneath tables and files.
    //!
    //! Use a [`Volume`] directly to build your own data structure. An [`Mtr`] changes pages atomically, and a [`View`] reads a consistent
    //! state. See [the guide to pages](crate::manual::pages).

    pub use crate::base::cold::Cold;
    pub use crate::base::lsn::{EpochNumber, Lsn, PageId, Slot};
    pub use crate::base::page::Page;
    pub use crate::base::states::Unsettled;
    pub use crate::base::tagged_lsn::TaggedLsn;
    pub use crate::error::CommitId;
    pub use crate::volume::commit::PageCommit;
    pub use crate::volume::mtr::Mtr;
    pub use crate::volume::reader::Reader;
    pub use crate::volume::view::View;
    #[doc(no_inline)]
    pub use crate::{Options, Placement, Volume};
}

pub mod history {
    //! Past states, snapshots, rewinds and forks.
    //!
    //! A [`Point`] identifies a past state by time, snapshot name or LSN. You can read that state, rewind to it, or fork it. See
    //! [the guide to past states](crate::manual::past_states).

    pub use crate::base::states::{
        Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, Relation, Snapshot,
    };
    pub use crate::volume::family::Relative;
    pub use crate::volume::history::Point;
}

pub mod members {
    //! Sharing a volume between processes on one machine.
    //!
    //! One process writes at a time. Others join as a [`StoreMember`] or [`Member`] to read its commits, and can take over if it fails.
    //! See [the guide to members](crate::manual::members).

    pub use crate::health::members::{MemberHealth, MemberInfo, Via};
    pub use crate::store::api::member::StoreMember;
    pub use crate::volume::member::{Member, News};
    pub use crate::volume::requests::running_writer::RunningWriter;
}

pub mod encryption {
    //! Keys for encryption at rest.
    //!
    //! Pass [`Keys`] to [`Options::keys`](crate::Options::keys), or implement [`KeyProvider`] to use a key management service. Encryption
    //! requires the `encrypt` feature. See [the guide to encryption](crate::manual::encryption).

    pub use crate::base::secret::Secret;
    pub use crate::config::keys::{KeyFault, KeyProvider, Keys};
    pub use crate::health::{KeyUse, Sealing};
}

pub mod monitoring {
    //! Health reports, conditions, events and verification results.
    //!
    //! Start with [`Health`]. Each [`Condition`] in it describes a current problem and how to fix it, while an [`Event`] reports something
    //! as it happens. See [the troubleshooting guide](crate::manual::troubleshooting).

    pub use crate::health::commit_times::CommitTimes;
    pub use crate::health::condition::{Condition, ConditionKind, Severity};
    pub use crate::health::event::{Action, Event};
    pub use crate::health::roles::RoleChange;
    pub use crate::health::verification::{Difference, DifferenceKind, LogKind, LogRecord, Verification};
    pub use crate::health::{
        Away, AzHealth, BackupHealth, ColdHealth, Debt, DiskHealth, FaultCounts, FormSpace, Gap, Health, HistoryHealth,
        Holder, Limit, RepairHealth, Rescue, SlotHealth, Space, SpaceUsage, Upstream,
    };
}

pub mod errors {
    //! Error types.
    //!
    //! Most programs need only [`StoreError`] and its [`ErrorKind`], which indicates whether to retry, reopen or give up. The other types
    //! carry the details. See [the guide to errors](crate::manual::errors).

    pub use crate::error::{
        AskError, Branches, CloseError, ColdError, FollowError, ForkError, ForksLeft, HandOverError, HistoryError,
        KeyError, NotHere, OpenError, ReadError, Reason, RemoteError, ReplaceError, SlotFault, SlotFaults, Stuck,
        StuckKind, SuperFault, Undecodable, WriteError,
    };
    pub use crate::store::types::{DecodeError, EncodeError};
    #[doc(no_inline)]
    pub use crate::{ErrorKind, StoreError};
}
