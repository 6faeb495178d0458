//! Seeded bugs: rules of the protocol that can be taken out on purpose, to see whether the tests notice.
//!
//! A line with [`seeded_bug!`] after the right code replaces its result with a wrong one. In a normal build these lines
//! expand to nothing, so a reader of the engine can skip them. With `--cfg quorate_bugs` they are compiled in, and
//! `with` switches one bug on, in one thread. Each variant of [`Bug`] says what then goes wrong, and names the
//! counterexample test that must fail. Bugs without such a test are named by `noticed!`, beside their unit tests, in
//! `sim::sites`, or in `explore::ownership`.
//!
//! ```text
//! .ci/bugs 200 AckOnThree     # the counterexample tests with every bug, then up to 200 simulated runs with this one
//! ```

#[path = "bugs/macros.rs"]
mod macros;

#[cfg(all(test, not(quorate_loom)))]
pub(crate) use macros::noticed;
pub(crate) use macros::seeded_bug;

#[macro_use]
#[path = "bugs/declare.rs"]
mod declare;

bugs! {
    /// A commit is acknowledged with three copies. Test: `a_commit_needs_four_copies`.
    AckOnThree,
    /// A slot rejoins at the end of the log, above VDL. Test: `a_slot_rejoins_at_vdl`.
    RejoinAtTail,
    /// A slot rejoins while a write to it is outstanding. Test: `no_slot_rejoins_while_a_write_to_it_is_outstanding`.
    RejoinUnderWrite,
    /// A block is written on a slot while it is being zeroed there. Test: `no_block_is_written_while_it_is_zeroed`.
    WriteUnderZeroing,
    /// A writer zeroes a slot that its successor has claimed. Test:
    /// `nothing_is_zeroed_on_a_slot_that_a_successor_claimed`.
    ZeroUnderClaim,
    /// The clean mark is written while a slot is being zeroed. Test: `the_clean_mark_waits_for_zeroing`.
    CleanUnderZeroing,
    /// Space is zeroed where the next epoch may begin. Test: `nothing_is_zeroed_beyond_the_write_limit`.
    ZeroBeyondReach,
    /// A rejoining slot is written again where it already verifies. Test:
    /// `a_rejoin_writes_over_no_group_that_verifies`.
    RejoinRewrites,
    /// An epoch holds all addresses up to the next epoch's begin, because its end is forgotten. Test:
    /// `groups_behind_an_epochs_end_do_not_come_back`.
    ForgetEpochEnd,
    /// The log ends at VCL, and not behind the last CPL. Test: `the_log_ends_behind_a_whole_mtr`.
    HalfMtr,
    /// A record that is missing below the VDL floor ends the log. Test: `a_lost_record_is_not_the_end_of_the_log`.
    MissingEndsLog,
    /// A damaged record above the VDL floor refuses the open. Test: `a_torn_write_at_the_end_refuses_no_open`.
    StrictGarbage,
    /// The decision is written before the end of the log is on four slots. Test:
    /// `the_end_of_the_log_is_copied_before_the_decision`.
    DecisionBeforeTail,
    /// After an epoch without a record, the next one begins at the same address. Test:
    /// `an_empty_epoch_has_addresses_of_its_own`.
    EmptyEpochsShareBegin,
    /// The next epoch begins one block inside the old writer's reach. Test:
    /// `an_epoch_begins_beyond_all_writes_in_flight`.
    BeginShort,
    /// The next epoch's begin is measured from the end of the last whole MTR, and not from
    /// VCL, which can be higher. Test:
    /// `the_next_epochs_begin_is_measured_from_vcl`.
    BeginFromVdl,
    /// An opener claims nothing and decides under the next number. Test:
    /// `an_opener_decides_only_under_a_claimed_number`.
    NoClaim,
    /// An opener claims after it has read the log. Test: `an_opener_claims_before_it_reads`.
    ClaimAfterReading,
    /// The decision that is on most slots is chosen. Test: `the_highest_decision_counts_even_on_one_slot`.
    MostWins,
    /// A record of an epoch that no superblock knows is ignored. Test: `a_group_of_an_unknown_epoch_refuses_the_open`.
    NewerEpochIgnored,
    /// A superblock version is written to one place only. Test: `a_superblock_survives_one_bad_sector`.
    SuperblockOnce,
    /// Blank slots count among the three that must have a vote. Test: `blank_slots_have_no_vote`.
    BlankVotes,
    /// A formatted slot has a vote before a decision brings it in. Test:
    /// `formatted_slots_have_no_vote_before_a_decision`.
    FormattedVotes,
    /// A join point counts although the decision that set it is not in the chosen history. Test:
    /// `a_join_point_counts_only_with_its_decision`.
    PassedOverJoin,
    /// A reader calls a decision settled that is on too few slots. Test: `a_decision_on_too_few_slots_is_not_settled`.
    SettledByMinority,
    /// A reader calls four copies settled without a fence check. Test: `nothing_is_settled_under_a_higher_claim`.
    SettledUnderClaim,
    /// A reader calls four copies behind a gap settled. Test: `nothing_is_settled_behind_a_gap`.
    SettledAcrossGap,
    /// A reader calls copies settled that it read and did not flush. Test:
    /// `a_reader_flushes_copies_before_it_counts_them`.
    ReaderCountsUnflushed,
    /// An opener counts copies of the log's end that it read and did not flush. Test:
    /// `an_opener_flushes_copies_before_it_counts_them`.
    OpenerCountsUnflushed,
    /// An opener counts groups in a dead opener's tail file without flushing the file. Test:
    /// `an_opener_flushes_tail_files_before_it_counts_them`.
    TailFileUnflushed,
    /// A writer makes no fence checks. Test: `an_overtaken_writer_acknowledges_nothing`.
    NeverFenced,
    /// VCL and VDL move before the fence check, which only delays acknowledgements. Test:
    /// `vcl_and_vdl_wait_for_the_fence_check`.
    VdlBeforeFence,
    /// An opener makes no fence check after its decision. Test: `an_opener_checks_the_fence_after_its_decision`.
    DecisionUnfenced,
    /// An opener accepts a claim file that exists as its own. Test: `a_number_is_claimed_by_one_opener_only`.
    ClaimNotExclusive,
    /// An opener copies the end of the log into segments. Test: `an_opener_copies_into_tail_files_only`.
    TailInPlace,
    /// An opener copies the records up to the log's end, and closes the group behind them. Test:
    /// `groups_are_copied_whole_as_they_were_sealed`.
    Reseal,
    /// A merge does not wait for writes in flight. Test: `a_merge_waits_for_writes_in_flight`.
    MergeUndrained,
    /// A merge does not wait until earlier writers are gone. Test: `a_merge_waits_until_earlier_writers_are_gone`.
    MergeBesideZombie,
    /// A merge takes the writes of killed processes for ended without an answer. Test:
    /// `a_merge_waits_for_writes_that_no_file_knows_yet`.
    EndedUnasked,
    /// A merge writes over groups that verify. Test: `a_merge_writes_over_no_group_that_verifies`.
    MergeRewrites,
    /// A slot rejoins without a fence check. Test: `a_slot_rejoins_only_after_a_fence_check`.
    RejoinUnfenced,
    /// A blank slot is formatted without the highest claim. Test: `a_formatted_slot_gets_the_highest_claim`.
    FormatWithoutClaim,
    /// A blank slot gets its superblock before the highest claim. Test:
    /// `a_formatted_slot_gets_its_claim_before_its_superblock`.
    SuperblockBeforeClaim,
    /// The checksums of records are not verified. Test: `a_record_with_a_wrong_checksum_does_not_count`.
    SkipRecordCrc,
    /// A group counts as valid by its header alone. Test: `a_group_with_a_bad_record_does_not_count`.
    SkipGroupCheck,
    /// A frame of the ring is reused under a hung write. Test: `a_frame_under_a_hung_write_is_not_reused`.
    ReuseHungFrame,
    /// Records behind an unfilled reservation are published. Test: `records_are_published_in_order`.
    PublishOutOfOrder,
    /// The clean mark is written while a write is outstanding. Test: `the_clean_mark_waits_for_outstanding_writes`.
    CleanUnderWrite,
    /// Records may be appended behind the clean mark. Test: `nothing_is_appended_behind_the_clean_mark`.
    AppendAfterClean,
    /// Superblocks name a manifest above VDL. Test: `superblocks_name_no_manifest_above_vdl`.
    ManifestAboveVdl,
    /// Page versions are dropped that VDL or a view needs. Test: `page_versions_stay_while_a_view_or_vdl_needs_them`.
    PruneEarly,
    /// The redo point lies within a group. Test: `the_redo_point_is_the_start_of_a_group`.
    RedoNotAtGroup,
    /// The time for which a process was stopped counts as a stall. Test: `a_stopped_process_does_not_count_as_stalled`.
    StallByTheClock,
    /// Old superblocks are removed without checking what the slot holds. Test:
    /// `an_old_image_keeps_its_only_superblock`.
    RemoveBlindly,
    /// Repair takes the first copy as the right one, whether it verifies or not. Test:
    /// `repair_copies_from_no_bad_copy`.
    WorseCopyAsSource,
    /// Repair copies groups by their header, and verifies no record. Test:
    /// `repair_verifies_every_record_that_it_copies`.
    FillUnverified,
    /// Repair ignores the address that a group's header states. Test: `a_group_at_a_wrong_address_is_not_copied`.
    RepairMisdirected,
    /// Repair takes all groups up to the next epoch's begin, and so copies dropped ones. Test:
    /// `a_group_behind_an_epochs_end_is_not_copied`.
    RepairDropped,
    /// Repair writes over groups that verify. Test: `repair_writes_over_no_group_that_verifies`.
    RepairGood,
    /// Of two copies that verify and differ, repair replaces one. Test: `valid_copies_that_differ_stay_as_they_are`.
    DifferingRepaired,
    /// Repair writes without a fence check. Test: `an_overtaken_writer_repairs_nothing`.
    RepairUnfenced,
    /// Repair writes above a slot's cursor. Test: `repair_writes_nothing_above_a_slots_cursor`.
    FillAboveCursor,
    /// Repair writes into a directory that has lost its superblock. Test:
    /// `repair_writes_nothing_into_a_blank_directory`.
    RepairBlank,
    /// Superblocks do not list gaps. Test: `a_gap_survives_a_crash`.
    GapForgotten,
    /// Writes that a slot missed while it was unavailable are not listed as a gap. Test:
    /// `writes_that_an_unavailable_slot_missed_are_a_gap`.
    AbsenceForgotten,
    /// After a kill, nothing is listed as unchecked. Test: `the_last_epoch_is_checked_after_a_kill`.
    UncheckedForgotten,
    /// An open does not look for files that have vanished. Test: `a_segment_that_vanished_is_a_gap`.
    LossUnseen,
    /// An open takes zeros that were written ahead for log. Test: `zeros_in_an_older_segment_are_a_gap`.
    ZerosUnseen,
    /// A close does not wait for slots that lack something. Test: `a_close_waits_for_slots_that_lack_something`.
    CloseForgets,
    /// A slot that was lost rejoins by what its superblock says. Test: `an_old_image_is_repaired`.
    OldImageTrusted,
    /// A repaired group counts although late writes can still land on it. Test:
    /// `a_group_that_a_late_write_ruined_is_repaired_again`.
    WholeUndrained,
    /// Late writes in a device's cache are not flushed before they count as checked. Test:
    /// `a_late_write_is_flushed_before_it_counts`.
    CheckUnflushed,
    /// A copy that was read for a reader closes a gap without being flushed. Test:
    /// `a_copy_read_for_a_reader_closes_no_gap`.
    ReadFillsGap,
    /// A group that repair finds in place counts without being flushed. Test:
    /// `a_group_that_repair_finds_in_place_is_flushed`.
    RepairUnflushed,
    /// Repair waits for late writes in the segment of the log's end only. Test:
    /// `repair_waits_for_late_writes_in_every_segment`.
    DrainTailAlone,
    /// Repair waits for no late writes after a clean end. Test: `repair_waits_for_late_writes_after_a_clean_end`.
    QuietAfterClean,
    /// Copies that were read of a slot count after it became unavailable. Test:
    /// `a_replaced_slot_does_not_count_by_its_old_data`.
    CopiesKeptOnLeave,
    /// Writes that a slot had acknowledged count as present although they were not found again. Test:
    /// `acknowledged_writes_that_a_slot_lost_are_a_gap`.
    LossForgotten,
    /// Writes below the redo point that a slow slot has still to get are listed nowhere. Test:
    /// `the_gap_of_a_slow_slot_survives_a_crash`.
    LagForgotten,
    /// Frames that were read before a scrub was requested count in it. Test: `a_new_scrub_starts_from_the_beginning`.
    ScrubbedBefore,
    /// A scrub does not return to a slot that was busy. Test: `a_scrub_returns_to_a_busy_slot`.
    ScrubForgets,
    /// A scrub or check does not return to a slot that was unavailable. Test: `a_scrub_returns_to_an_unavailable_slot`.
    AwayForgotten,
    /// A slot that did not answer in time counts as having no copy. Test:
    /// `a_slot_that_does_not_answer_may_have_a_good_copy`.
    ParkedBySilence,
    /// A slot that does not answer counts as repaired. Test: `a_slot_that_does_not_answer_does_not_count_as_repaired`.
    SilenceFills,
    /// A writer also merges the tail files of an opener that came after it. Test:
    /// `a_successors_tail_file_is_not_merged`.
    MergeSuccessors,
    /// After an I/O error a slot is read from the page cache. Test:
    /// `repair_reads_past_the_page_cache_after_a_failed_flush`.
    CacheTrusted,
    /// An opener whose flush failed on a slot goes on with the contents of the page cache. Test:
    /// `an_opener_reads_past_the_page_cache_after_a_failed_flush`.
    OpenerTrustsCache,
    /// Repair is complete although the scrub has not checked the superblocks. Test:
    /// `a_scrub_ends_only_after_it_checked_superblocks`.
    SuperblocksUnchecked,
    /// The superblock of a rejoining slot does not list what is still to be written there. Test:
    /// `a_slot_replaced_during_a_close_has_a_gap`.
    RejoinUnlisted,
    /// An unreadable block counts as zeros. Test: `an_unreadable_block_does_not_count_as_zeros`.
    UnreadableIsZero,
    /// A tail file does not prove that its slot belongs to the volume. Test:
    /// `a_tail_file_proves_that_a_slot_belongs_to_the_volume`.
    TailIsNobodys,
    /// An old superblock that could not be removed is not tried again. Test:
    /// `old_superblocks_are_removed_by_a_later_attempt`.
    RemoveOnce,
    /// A slot gives up its join point although it has gaps. Test: `a_slot_keeps_its_join_point_while_it_has_a_gap`.
    WholeWithGaps,
    /// A group without a good copy is tried again and again. Test: `repair_gives_up_on_a_group_without_a_good_copy`.
    RepairForever,
    /// A slot that lost the file of the newest protection group counts as having space there. Test:
    /// `a_lost_segment_is_allocated_before_it_is_written`.
    GroupForgotten,
    /// A snapshot's page table keeps no extent. Test: `a_snapshot_keeps_its_page_table`.
    SnapshotUnpinned,
    /// An extent that was emptied once stays freed, although an older state is the newest again. Test:
    /// `an_old_extent_may_hold_the_newest_state`.
    DeadByLsn,
    /// An opener ignores a rewind in the log. Test: `an_opener_replays_a_rewind`.
    RewindNotReplayed,
    /// A close writes the clean mark although no superblock names the rewind that the open found. Test:
    /// `a_clean_close_names_the_rewind_in_the_log`.
    RewindUnnamed,
    /// An opener goes on from the named manifest, although a newer one is in the log. Test:
    /// `a_snapshot_survives_before_a_superblock_names_it`.
    ManifestUnnamed,
    /// A range that becomes due during a fence check is punched after that same check. Test:
    /// `a_range_freed_during_a_fence_check_waits_for_the_next`.
    PunchByOldFence,
    /// A slot whose directory turns out to be another one counts among the four that name a manifest. Test:
    /// `a_replaced_slot_does_not_count_as_naming_a_manifest`.
    SwappedNames,
    /// A slot's answer to an earlier fence check counts in the present one. Test:
    /// `an_answer_to_an_earlier_fence_check_does_not_count`.
    OldAnswerCounts,
    /// A commit without changes is acknowledged without a fence check. Test:
    /// `an_overtaken_writer_acknowledges_no_empty_commit`.
    EmptyUnfenced,
    /// A commit without changes is acknowledged by a fence check that began before it. Test:
    /// `an_empty_commit_waits_for_a_later_fence_check`.
    EmptyByOldFence,
    /// An opener frees ranges by a manifest that no superblock names. Test:
    /// `an_opener_frees_nothing_by_an_unnamed_manifest`.
    FreedUnnamed,
    /// Giving up a rewind also undoes the one before, which is in the log and not yet named. Test:
    /// `giving_up_a_rewind_keeps_the_one_before`.
    GiveUpForgets,
    /// Ranges may be punched while a clone's segments are being shared. Test:
    /// `nothing_is_punched_while_a_clone_shares_segments`.
    CloneSharesHole,
    /// A slot rejoins at the mount point of its disk, which is not mounted. Test:
    /// `a_disk_that_is_not_mounted_is_not_blank`.
    MountNotAsked,
    /// An opener forgets that a slot which it does not reach lay on a disk of its own. Test:
    /// `the_mount_of_an_absent_slot_is_remembered`.
    MountForgotten,
    /// A clone is not marked until it is whole. Test: `an_unfinished_clone_is_no_volume`.
    CloneUnmarked,
    /// A point in time means the first commit at or before it. Test: `a_point_in_time_means_the_last_commit_before_it`.
    FirstStamp,
    /// The state before a rewind is not kept. Test: `a_rewind_can_be_undone`.
    UndoLost,
    /// Extents are punched as soon as they are emptied. Test: `nothing_is_punched_before_a_manifest_frees_it`.
    PunchEarly,
    /// Extents are punched without a fence check. Test: `an_overtaken_writer_punches_nothing`.
    PunchUnfenced,
    /// Extents are punched while a view may read them. Test: `nothing_that_a_view_reads_is_punched`.
    PunchUnderView,
    /// Extents are punched on slots that have still to be written there. Test:
    /// `a_slow_slot_punches_after_its_late_writes`.
    PunchAhead,
    /// A page whose chain also lies in another extent is not relocated. Test:
    /// `a_page_is_relocated_with_its_whole_chain`.
    StraddlingStays,
    /// The page table does not learn of relocated pages. Test: `the_page_table_learns_of_relocated_pages`.
    RelocationUnlisted,
    /// Nodes of the page table are not relocated. Test: `nodes_of_the_page_table_are_relocated`.
    NodesStay,
    /// Ranges that an earlier process freed and did not punch are forgotten. Test:
    /// `a_slot_that_was_unavailable_punches_later`.
    PunchForgotten,
    /// An extent whose sample found nothing live is freed without being cleaned. Test:
    /// `a_sample_never_decides_that_an_extent_is_dead`.
    SampleTrusted,
    /// A page that changes during its relocation is appended in its old version. Test:
    /// `a_commit_wins_over_a_relocation`.
    RelocationOverwrites,
    /// An opener that gives up leaves its claims. Test: `a_refused_open_takes_its_claims_back`.
    ClaimStays,
    /// An opener that gives up takes its claim back also from a slot that has its tail file. Test:
    /// `a_claim_stays_where_its_tail_file_does`.
    TailUnclaimed,
    /// The clean mark is written while a slot gives back the space ahead of the log. Test:
    /// `the_clean_mark_waits_for_space_that_is_given_back`.
    CleanUnderGivingBack,
    /// The clean mark is written while a slot that has just rejoined is sent what it lacks. Test:
    /// `the_clean_mark_waits_for_a_slot_that_has_rejoined`.
    CleanBesideRejoin,
    /// Space that an earlier process did not use is never given back if the one after it was killed soon. Test:
    /// `short_lives_leave_no_unused_space`.
    OlderSpaceStays,
    /// The highest decision goes on, also if slots witness what it lacks. Test: `an_old_disk_does_not_undo_a_restore`.
    HighestGoesOn,
    /// Of two histories that may both be in work the higher one goes on. Test: `nobody_chooses_between_equal_histories`.
    TieGoesOn,
    /// A slot that went on apart rejoins. Test: `a_slot_that_went_on_apart_does_not_rejoin`.
    ApartRejoins,
    /// A fence check passes over all slots that went on apart, also those of a successor. Test:
    /// `a_successors_slots_are_not_passed_over`.
    SuccessorPassedOver,
    /// Superblocks count although a copy of the volume has overwritten their log. Test:
    /// `an_overwritten_volume_opens_as_the_copy`.
    LeftoversWin,
    /// Log counts as overwritten although no slot shows that it ever had it. Test:
    /// `slots_that_were_rolled_back_are_no_copy`.
    GoneUnproven,
    /// Log counts as overwritten as soon as one slot lacks it. Test: `one_slot_with_the_log_undoes_a_copy`.
    GoneOnOneSlot,
    /// A newer state wins over a copy that has replaced none of its log. Test: `a_copy_wins_over_log_in_other_segments`.
    LastSegmentIgnored,
    /// One slot's `last-segment` is taken for the sign of a copy. Test: `one_newer_slot_undoes_a_copy_in_another_segment`.
    LowestSegmentCounts,
    /// The files of an overwritten history stay in the slots. Test: `an_opener_may_die_while_it_sets_files_aside`.
    LeftoversStay,
    /// A writer goes on although its log is on no slot. Test: `a_writer_stops_when_no_slot_has_its_log`.
    AckAfterLoss,
    /// Superblocks of an earlier format stay beside a log of the newer one. Test:
    /// `an_older_release_refuses_a_newer_log`.
    OldFormatStays,
    /// VDL is put on the board before the fence check. Test:
    /// `the_board_moves_only_after_a_clear_fence_check`.
    BoardBeforeFence,
    /// A new board has the end of the published log for VDL. Test: `a_group_in_the_files_counts_only_with_a_proof`.
    PublishedShown,
    /// A member shows each group that it finds in the files. Test:
    /// `a_group_in_the_files_counts_only_with_a_proof`.
    ShownBeforeProof,
    /// A member keeps changes behind the end of an epoch. Test:
    /// `a_group_in_the_files_counts_only_with_a_proof`.
    DroppedTailShown,
    /// A member shows the state at the end of a group. Test:
    /// `a_member_shows_whole_mtrs`.
    HalfMtrShown,
    /// A member follows a decision that is on too few slots. Test:
    /// `a_member_follows_only_decisions_that_stand`.
    FollowsUndecided,
    /// A member drops all changes before a manifest. Test:
    /// `a_member_takes_up_checkpoints_and_rewinds`.
    LayerDroppedEarly,
    /// A member keeps its page index at a rewind. Test:
    /// `a_member_takes_up_checkpoints_and_rewinds`.
    RewindUnfollowed,
    /// A member holds only its newest page table. Test:
    /// `nothing_that_a_member_holds_is_punched`.
    HoldOfNewest,
    /// Freed log is punched although a member holds it. Test:
    /// `nothing_that_a_member_holds_is_punched`.
    HoldsUnasked,
    /// An heir does not count the board's VDL. Test:
    /// `an_heir_is_the_witness_of_the_last_commit`.
    WitnessForgotten,
    /// An heir reads from VDL on, and not from its group. Test:
    /// `an_heir_is_the_witness_of_the_last_commit`.
    WarmFromVdl,
    /// An heir reads and decides without a claim. Test: `an_heir_claims_before_it_reads`.
    WarmUnclaimed,
    /// A member does not compare a new history with what it has shown. Test:
    /// `a_member_never_goes_back`.
    SeenUncompared,
    /// A fragment is also written at the copy's place. Test: `a_fragment_is_not_written_over_its_copy`.
    FragmentInPlace,
    /// A slot swaps while another one has a gap in the stripe. Test: `no_slot_swaps_while_another_has_a_gap`.
    SwapBesideGap,
    /// Repair writes fragments of a stripe that has none. Test: `repair_makes_no_first_fragment`.
    RepairCodes,
    /// A slot punches its copy because a fragment was written once. Test:
    /// `a_slot_punches_only_beside_a_fragment_that_verifies`.
    FragmentTrusted,
    /// A fragment that verifies is not flushed before the punch. Test: `a_fragment_that_is_found_in_place_is_flushed`.
    SwapUnflushed,
    /// A later process makes other fragments of the same log. Test: `all_processes_make_the_same_fragments`.
    EncodedOtherwise,
    /// A hole is not a gap in a volume with fragments. Test: `a_hole_without_a_fragment_is_a_gap`.
    HoleTrusted,
    /// Slots swap while an earlier writer lives. Test: `nothing_swaps_beside_an_earlier_writer`.
    SwapUndrained,
    /// Slots swap without a fence check. Test: `an_overtaken_writer_swaps_nothing`.
    SwapUnfenced,
    /// A read asks for each form once. Test: `a_read_asks_for_copies_again`.
    FormsAskedOnce,
    /// Fragments are punched when a part of their stripe is freed. Test:
    /// `fragments_stay_until_their_whole_stripe_is_freed`.
    PartOfStripePunched,
    /// Going back ends while a slot is away. Test: `the_bit_stays_until_all_slots_have_gone_back`.
    BitClearedEarly,
    ;

    /// The branch above does not learn of a page that was split off. Test: `a_page_that_is_split_off_is_named_above`.
    SplitUnnamed,
    /// A direct commit changes the newest durable version of a page, and not the newest one. Test:
    /// `a_commit_changes_the_newest_pages`.
    StalePage,
    /// A range that a transaction has read is not checked. Test:
    /// `each_key_of_a_range_that_was_read_is_checked`.
    RangeUnchecked,
    /// A removed range does not conflict with transactions that have read it. Test:
    /// `a_removed_range_conflicts_with_its_readers`.
    RemovalUnseen,
    /// The parts that a step of freeing leaves over are forgotten. Test: `all_pages_of_a_long_value_are_freed`.
    HalfFreed,
    /// Parts are freed that a commit on a full volume has freed meanwhile. Test: `parts_are_freed_once`.
    FreedTwice,
    /// A removed table keeps its entry in the catalog. Test: `a_removed_table_has_no_entry_in_the_catalog`.
    TableEntryStays,
    /// A range that is read from behind misses the last entry of each further leaf. Test:
    /// `a_range_is_read_whole_from_behind`.
    LeafEndMissed,
    /// A state shows all entries that its journal's buffer has. Test: `a_state_has_no_later_entries_of_its_journal`.
    LaterEntriesShown,
    /// Lengths and gaps are carried past a direct commit. Test: `a_direct_commit_ends_what_readers_have_found`.
    DirectCommitUnnoted,
    /// A length is carried past the removal of an older journal. Test: `a_length_is_counted_again_after_a_merge`.
    LengthOutlivesJournal,
    /// A gap is carried past an insert into it. Test: `an_insert_splits_a_gap`.
    InsertInGapSkipped,
    /// A commit that changes a tree leaves the buffered entries of its keys. Test: `a_direct_commit_hides_buffered_keys`.
    BufferedKeyStays,
    /// Buffered entries in a removed range still count. Test: `a_removed_range_hides_buffered_keys`.
    HiddenRangeShown,
    /// A merge writes an entry that a later commit has hidden. Test: `a_merge_leaves_out_hidden_keys`.
    HiddenKeyMerged,
    /// A commit adds to the value that its transaction has seen. Test: `a_sum_is_made_from_the_newest_value`.
    StaleSum,
    /// A single key that a transaction has read is not checked. Test: `a_key_that_was_read_is_checked`.
    KeyUnchecked,
    /// A commit that goes to a journal never causes a conflict. Test: `a_buffered_write_conflicts_with_its_readers`.
    BufferedWriteUnseen,
    /// Each write to a table is a conflict for all that have read it. Test: `a_write_to_another_key_is_no_conflict`.
    ConflictByTable,
    /// A journal is freed after the first step of its merge. Test: `a_journal_stays_until_all_of_it_is_merged`.
    JournalFreedEarly,
    /// A writer overlooks the journals that an earlier one has left. Test: `the_next_writer_finishes_a_merge`.
    LeftJournalOverlooked,
    /// Readers of the newest state share a view that lacks the last commits. Test: `a_commit_is_read_before_it_is_durable`.
    NewestStateStale,
    ;

    /// An heir punches at once what earlier writers have freed.
    OldFreesPunched,
    /// An heir counts pings although it did not run itself.
    LateTurnCounts,
    /// A member does not check the board again after a copy.
    CopyUnchecked,
    /// A member raises its hold before it shows the newer page table.
    HoldBeforeChange,
    /// A member's view takes the page table, and is registered in a second step.
    ViewInTwoSteps,
    /// The heir claims while the writer still takes commits.
    GateOpen,
    /// An heir gives way to the old writer's lock.
    LockAwaited,
    /// An open in haste has no second try.
    ShortTimeoutOnce,
    /// A member keeps its history when a new epoch begins.
    HistoryStale,
    /// A member reports a slot that lags as a bad copy.
    LagReported,
    /// A forked child appends.
    ForkUnnoticed,
    /// A record's key follows from the epoch alone.
    RunNotDrawn,
    /// An opener takes its keys from a manifest that an overtaken writer named late.
    LateManifestWins,
    /// A write to the mount is several commits.
    WriteInParts,
    /// A file's length is logged before its data.
    LengthAhead,
    /// An fsync does not wait for earlier calls.
    SyncUnawaited,
    /// A second fsync after a failed commit succeeds.
    FailureForgotten,
    /// A cell of parity is used for decoding although it does not verify.
    ParityUnverified,
    /// A standby takes the log below a manifest with cold log for coded, and does not fetch it.
    CodedByManifest,
    /// A standby that drops a part of a coded stripe keeps its fragments.
    CutWithinStripe,
    /// A slot punches its copy before it writes its fragment.
    PunchBeforeFragment,
    /// A checkpoint is listed behind a base with the same redo point.
    BaseTwice,
    /// The same, and the decoder refuses such a list, which the writer stores all the same. A fork that gets a history window
    /// before its first commit cannot be opened again.
    WindowOfNewFork,
    /// A fork gets its pin before its directories are durable.
    ForkUnsynced,
    /// A removal deletes a fork's files before its pin.
    FilesBeforePin,
    /// Directories are deleted because a reader finds no pin for them.
    LeftoverUnreleased,
    /// A removal leaves the pin of an interrupted reset, which a reader does not find yet.
    ResetOutlivesRemoval,
    /// A fork can be written while the outcome of its removal is unknown.
    RemovalUnannounced,
    /// The pin of a fork retains no log.
    ForkUnpinned,
    /// A rewind drops the pins of forks that were made after its state.
    RewindDropsForks,
    /// The pin of a scratch fork is dropped while the fork is open.
    ScratchReleased,
    /// A reset drops the old pin in a checkpoint of its own.
    ResetInTwoSteps,
    /// A reset renames the directories before the pins are exchanged.
    RenameBeforePin,
    /// An interrupted reset is decided by the pins that a reader finds.
    SettledUnconfirmed,
    /// An interrupted reset replaces a directory that the new fork's writer has rebuilt.
    RebuiltReplaced,
    /// A fork is made without one disk, and nothing marks that disk's earlier fork as removed.
    EarlierForkUnmarked,
    /// The mark of a removal counts although two AZs have the fork.
    MarkTrusted,
    /// Any directory that a fork's name leads to counts as that fork's.
    NameTrusted,
    /// Directories are deleted without a look at their superblocks.
    OwnerUnchecked,
    /// A fork gets its pin although its parent's data key has changed since it was built.
    PinUnderFormerKey,
    /// A fork's data key cannot be derived from its root's.
    ForkKeyUnrelated,
    /// The writer stores what its own decoder refuses.
    StoredUndecoded,
    /// Synchronous commit is switched on without a test of concurrent creations.
    RacesUntested,
    /// A new owner does not take the name of the last owner's next log object.
    TermLeftOpen,
    /// A new owner does not take the start object of a term without a lineage.
    PendingTermOpen,
    /// Pruning deletes the mark that stops a synchronous owner.
    ClosingMarkDeleted,
    /// A primary renews its lease behind the renewal of its successor.
    RenewalPassesSuccessor,
    /// A fresh read trusts a fence check alone.
    FreshReadByFenceCheck,
    /// A standby that is behind still asks for one log object at a time.
    FetchedOneByOne,
    /// A synchronous writer acknowledges and shows all that four slots have.
    AckBeforeUpload,
    /// A reader of a synchronous volume shows all that four slots have.
    ReaderAheadOfBucket,
    /// Fresh reads and commits without changes do not ask the bucket.
    ConfirmationSkipped,
    /// An open returns before the bucket has the recovered log.
    OpenBeforeUpload,
    /// A lease counts from the end of its renewal.
    LeaseFromAnswer,
    /// A writer that has switched the mode on stays the primary for as long as no renewal has counted.
    FirstLeaseEndless,
    /// A standby takes over when one renewal is missing.
    SilenceTooShort,
    /// A new owner leaves out a log object that has won the name of its mark.
    LateObjectLeftOut,
    /// A standby takes over although the lease was renewed just before its claim.
    LateRenewalIgnored,
    /// A replaced primary becomes a standby although only it has some acknowledged commits.
    RejoinDiscards,
    /// Local commits are acknowledged while the line still says "synchronous".
    LocalBeforeLine,
    /// A standby goes by the mode that it has read before its claim.
    LateLineIgnored,
    /// A standby takes over by itself from a primary with local commits.
    AsynchronousTakenOver,
    /// A line says "synchronous" before the bucket has all local commits.
    LineBeforeUpload,
    /// A primary that cannot serve keeps its role.
    FailingPrimaryStays,
    /// So does one whose lease runs out between all renewals.
    SlowLinkStays,
    /// A primary gives way to a site that is not ready.
    UnreadySuccessor,
    /// A primary gives way to a site that has just failed in the same role.
    RoleCircles,
    /// A new primary at once clears the marks of the sites that have failed in its role.
    MarksClearedAtOnce,
    /// A primary offers its role, and still trusts its lease.
    OfferWithLease,
    /// A primary whose offer nobody takes never renews its lease again.
    OfferNeverEnds,
    /// A site whose switchover nobody answers stays a standby.
    SwitchNeverEnds,
    /// A primary that stops cleanly lets the standbys wait for its lease.
    StopKeepsLease,
    /// A standby takes over although failover is paused.
    PauseIgnored,
    /// A primary gives way while its database server is recovering.
    RecoveryGivesWay,
    /// A primary takes its role back from a standby that a person is about to promote.
    PromotionNotAwaited,
    /// A site that no longer reports still counts as ready.
    SilenceUnnoticed,
    /// Two machines with copies of one standby may both take over.
    DuplicateUnnoticed,
    /// A standby is promoted although another one has just been.
    RivalPromotionIgnored,
    /// An asynchronous owner confirms a log object without a fence check.
    ObjectWithoutFenceCheck,
    /// A standby applies the next log object of an asynchronous owner without a fence check.
    PollWithoutFenceCheck,
    /// A volume goes on from a log object of its twin, because their epochs are equal.
    TwinUnnoticed,
    /// A copy of a volume's files continues the original's backup.
    CopyUnnoticed,
    /// A volume adopts a backup without asking its owner.
    LiveOwnerIgnored,
    /// An emptied bucket counts its terms from 1 again.
    TermsStartAgain,
    /// A running standby follows whatever it finds in its bucket.
    ReopenedWithoutGate,
    /// A standby discards commits that the bucket does not continue.
    StandbyDiscards,
    /// A standby gives up its state before it has the log of the next one.
    OldStateGivenUpEarly,
    /// A standby keeps log that the next owner has replaced, because their epochs are equal.
    TwinLogKept,
    /// A volume that adopts a backup builds on log objects below the horizon.
    CutBelowHorizon,
    /// A line that cuts the log counts before it has caught up.
    CutWithoutStandIn,
    /// A standby writes its line although a higher claim has kept it from catching up.
    OutbidPromotionCutsLog,
}

#[cfg(quorate_bugs)]
#[path = "bugs/switch.rs"]
mod switch;

#[cfg(quorate_bugs)]
pub use switch::{inherited, is_on, with, with_in_new_threads};
