//! Counterexample tests: scripted scenarios that break a volume as soon as one rule of the protocol is missing.
//!
//! Each replays a counterexample of the protocol page (C0, C1 ...) on the real code, over a [`Testbed`] on which writes
//! land only when the script says so. With `--cfg quorate_bugs` the tests run again with the seeded bugs that take
//! their rules out, and each must fail then, with the promise that the list below names.
//!
//! In the scenarios slots are A to F, and x, y and z are MTRs, mostly in a group of their own.
//!
//! [`Testbed`]: crate::sim::scenario::Testbed

mod cold;
mod copies;
mod forks;
mod members;
mod mounts;
mod named_forks;
mod opening;
mod overtaken;
mod overwritten;
mod past_states;
mod readers;
mod reclaiming;
mod repair;
mod tables;
mod tail_files;
mod votes;
mod writer;
mod zeroing;

#[cfg(quorate_bugs)]
use crate::base::bugs::{Bug, with};
#[cfg(quorate_bugs)]
use crate::sim::scenario::Passed;

/// Makes a test of each scenario: its number on the protocol page, its function, and the seeded bugs that it must
/// notice, each with the promise that breaks.
macro_rules! counterexamples {
    ($($number:ident $module:ident::$name:ident [$($bug:ident $promise:literal),*])*) => {
        $(#[test]
        fn $name() {
            $module::$name().unwrap();
        })*

        /// Number and name of each scenario.
        const NAMES: &[(&str, &str)] = &[$((stringify!($number), stringify!($name)),)*];

        /// Name and function of a scenario, a seeded bug that it must notice, and how the failure begins.
        #[cfg(quorate_bugs)]
        const SEEDED: &[(&str, fn() -> Passed, Bug, &str)] =
            &[$($((stringify!($name), $module::$name, Bug::$bug, $promise),)*)*];
    };
}

counterexamples! {
    C0 copies::a_commit_needs_four_copies [AckOnThree "S1"]
    C1 copies::a_slot_rejoins_at_vdl [RejoinAtTail "S1"]
    C2a copies::no_slot_rejoins_while_a_write_to_it_is_outstanding [RejoinUnderWrite "A1"]
    C2b copies::a_rejoin_writes_over_no_group_that_verifies [RejoinRewrites "A1"]
    C3 opening::groups_behind_an_epochs_end_do_not_come_back [ForgetEpochEnd "S1"]
    C4 opening::the_log_ends_behind_a_whole_mtr [HalfMtr "S3"]
    C5 opening::a_lost_record_is_not_the_end_of_the_log [MissingEndsLog "S1"]
    C6 opening::a_torn_write_at_the_end_refuses_no_open [StrictGarbage "A1"]
    C7 opening::the_end_of_the_log_is_copied_before_the_decision [DecisionBeforeTail "A1"]
    C8 opening::an_empty_epoch_has_addresses_of_its_own [EmptyEpochsShareBegin "S1"]
    C8 opening::an_epoch_begins_beyond_all_writes_in_flight [BeginShort "S1"]
    C9 opening::the_next_epochs_begin_is_measured_from_vcl [BeginFromVdl "S1"]
    C10 votes::an_opener_decides_only_under_a_claimed_number [NoClaim "S2"]
    C11a votes::the_highest_decision_counts_even_on_one_slot [MostWins "A1"]
    C11b votes::a_group_of_an_unknown_epoch_refuses_the_open [NewerEpochIgnored "S1"]
    C11b votes::a_group_of_an_unknown_epoch_behind_a_clean_end_refuses_the_open []
    C11c votes::a_superblock_survives_one_bad_sector [SuperblockOnce "S2"]
    C12 votes::blank_slots_have_no_vote [BlankVotes "S1"]
    C12 votes::formatted_slots_have_no_vote_before_a_decision [FormattedVotes "S1"]
    C13 votes::a_join_point_counts_only_with_its_decision [PassedOverJoin "A1"]
    C14 readers::a_decision_on_too_few_slots_is_not_settled [SettledByMinority "S2"]
    C14 readers::nothing_is_settled_under_a_higher_claim [SettledUnderClaim "S2"]
    C15a overtaken::an_overtaken_writer_acknowledges_nothing [NeverFenced "S6"]
    C15b overtaken::an_opener_claims_before_it_reads [ClaimAfterReading "S1"]
    C15c overtaken::vcl_and_vdl_wait_for_the_fence_check [VdlBeforeFence "S1"]
    C15d overtaken::an_opener_checks_the_fence_after_its_decision [DecisionUnfenced "S2"]
    C15e overtaken::an_overtaken_writer_acknowledges_no_empty_commit [EmptyUnfenced "S6"]
    C15f overtaken::an_empty_commit_waits_for_a_later_fence_check [EmptyByOldFence "S6"]
    C16 overtaken::a_number_is_claimed_by_one_opener_only [ClaimNotExclusive "S2"]
    C17 overtaken::a_late_superblock_replaces_no_newer_one []
    C18a tail_files::an_opener_copies_into_tail_files_only [TailInPlace "A1"]
    C18b tail_files::groups_are_copied_whole_as_they_were_sealed [Reseal "S1"]
    C18c tail_files::a_merge_waits_for_writes_in_flight [MergeUndrained "A1"]
    C18d tail_files::a_merge_waits_until_earlier_writers_are_gone [MergeBesideZombie "A1"]
    C18e tail_files::a_merge_writes_over_no_group_that_verifies [MergeRewrites "W1"]
    C18f tail_files::a_merge_waits_for_writes_that_no_file_knows_yet [EndedUnasked "A1"]
    C19a votes::a_formatted_slot_gets_the_highest_claim [FormatWithoutClaim "S1"]
    C19b votes::a_formatted_slot_gets_its_claim_before_its_superblock [SuperblockBeforeClaim "S1"]
    C19c overtaken::a_slot_rejoins_only_after_a_fence_check [RejoinUnfenced "S1"]
    C20 past_states::an_opener_replays_a_rewind [RewindNotReplayed "S1"]
    C20 past_states::a_clean_close_names_the_rewind_in_the_log [RewindUnnamed "S1"]
    C21 votes::two_slots_may_be_replaced_at_once []
    C22a readers::nothing_is_settled_behind_a_gap [SettledAcrossGap "S2"]
    C22b readers::a_reader_flushes_copies_before_it_counts_them [ReaderCountsUnflushed "S2"]
    C22c readers::an_opener_flushes_copies_before_it_counts_them [OpenerCountsUnflushed "A1"]
    C22d readers::an_opener_flushes_tail_files_before_it_counts_them [TailFileUnflushed "A1"]
    C23 overtaken::an_answer_to_an_earlier_fence_check_does_not_count [OldAnswerCounts "S1"]
    C24 votes::claims_in_swapped_slots_refuse_no_open []
    C24 votes::claims_of_another_volume_do_not_count []
    C25 opening::an_opener_may_die_at_any_of_its_calls []
    C26 opening::a_slot_may_fail_at_any_of_an_openers_calls []
    C27 readers::a_record_is_read_beside_a_bad_sector []
    C28 tail_files::a_successors_tail_file_is_not_merged [MergeSuccessors "W1"]
    C29 tail_files::a_slot_that_cannot_merge_does_not_delay_the_others []
    C30 opening::many_short_epochs_leave_a_short_history []
    C31 writer::an_old_image_keeps_its_only_superblock [RemoveBlindly "A1"]
    C32 zeroing::no_block_is_written_while_it_is_zeroed [WriteUnderZeroing "S1"]
    C33 zeroing::the_clean_mark_waits_for_zeroing [CleanUnderZeroing "W2"]
    C34 zeroing::nothing_is_zeroed_beyond_the_write_limit [ZeroBeyondReach "W1"]
    C35 zeroing::nothing_is_zeroed_on_a_slot_that_a_successor_claimed [ZeroUnderClaim "R1"]
    C36 writer::a_record_with_a_wrong_checksum_does_not_count [SkipRecordCrc "S1"]
    C37 writer::a_group_with_a_bad_record_does_not_count [SkipGroupCheck "S1"]
    C38 writer::a_frame_under_a_hung_write_is_not_reused [ReuseHungFrame "W1"]
    C39 writer::records_are_published_in_order [PublishOutOfOrder "S1"]
    C40 writer::the_clean_mark_waits_for_outstanding_writes [CleanUnderWrite "W2"]
    C41 writer::nothing_is_appended_behind_the_clean_mark [AppendAfterClean "S1"]
    C42 writer::the_clean_mark_waits_for_reserved_records []
    C43 writer::a_stopped_process_does_not_count_as_stalled [StallByTheClock "L2"]
    C44 writer::page_versions_stay_while_a_view_or_vdl_needs_them [PruneEarly "S1"]
    C45 writer::sync_waits_for_the_highest_end []
    C46 writer::superblocks_name_no_manifest_above_vdl [ManifestAboveVdl "A1"]
    C47 writer::the_redo_point_is_the_start_of_a_group [RedoNotAtGroup "A1"]
    C48 past_states::a_snapshot_survives_before_a_superblock_names_it [ManifestUnnamed "S1"]
    C49 past_states::an_opener_frees_nothing_by_an_unnamed_manifest [FreedUnnamed "S6"]
    C50 reclaiming::a_replaced_slot_does_not_count_as_naming_a_manifest [SwappedNames "S6"]
    C51 repair::repair_copies_from_no_bad_copy [WorseCopyAsSource "R1"]
    C52 repair::repair_verifies_every_record_that_it_copies [FillUnverified "R1"]
    C53 repair::a_group_at_a_wrong_address_is_not_copied [RepairMisdirected "R1"]
    C54 repair::a_group_behind_an_epochs_end_is_not_copied [RepairDropped "R2"]
    C55 repair::repair_writes_over_no_group_that_verifies [RepairGood "W1"]
    C56 repair::valid_copies_that_differ_stay_as_they_are [DifferingRepaired "R2"]
    C57 repair::an_overtaken_writer_repairs_nothing [RepairUnfenced "S6"]
    C58 repair::repair_writes_nothing_above_a_slots_cursor [FillAboveCursor "W1"]
    C59 repair::repair_writes_nothing_into_a_blank_directory [RepairBlank "L2"]
    C60 repair::a_gap_survives_a_crash [GapForgotten "R1"]
    C61 repair::the_gap_of_a_slow_slot_survives_a_crash [LagForgotten "R1"]
    C62 repair::writes_that_an_unavailable_slot_missed_are_a_gap [AbsenceForgotten "R1"]
    C63 repair::acknowledged_writes_that_a_slot_lost_are_a_gap [LossForgotten "R1"]
    C64 repair::a_slot_replaced_during_a_close_has_a_gap [RejoinUnlisted "R1"]
    C65 repair::the_last_epoch_is_checked_after_a_kill [UncheckedForgotten "R1"]
    C66 repair::an_old_image_is_repaired [OldImageTrusted "R1"]
    C67 repair::a_group_that_a_late_write_ruined_is_repaired_again [WholeUndrained "R1"]
    C68 repair::repair_waits_for_late_writes_in_every_segment [DrainTailAlone "R1"]
    C69 repair::repair_waits_for_late_writes_after_a_clean_end [QuietAfterClean "R1"]
    C70 repair::a_late_write_is_flushed_before_it_counts [CheckUnflushed "R1"]
    C71 repair::a_copy_read_for_a_reader_closes_no_gap [ReadFillsGap "R1"]
    C72 repair::a_group_that_repair_finds_in_place_is_flushed [RepairUnflushed "R1"]
    C73 repair::repair_reads_past_the_page_cache_after_a_failed_flush [CacheTrusted "R1"]
    C73 repair::an_opener_reads_past_the_page_cache_after_a_failed_flush [OpenerTrustsCache "R1"]
    C74 repair::a_replaced_slot_does_not_count_by_its_old_data [CopiesKeptOnLeave "R1"]
    C75 repair::a_scrub_returns_to_a_busy_slot [ScrubForgets "R1"]
    C75 repair::a_scrub_returns_to_an_unavailable_slot [AwayForgotten "R1"]
    C76 repair::a_new_scrub_starts_from_the_beginning [ScrubbedBefore "R1"]
    C77 repair::a_slot_that_does_not_answer_may_have_a_good_copy [ParkedBySilence "R1"]
    C77 repair::a_slot_that_does_not_answer_does_not_count_as_repaired [SilenceFills "R1"]
    C78 repair::a_scrub_ends_only_after_it_checked_superblocks [SuperblocksUnchecked "R1"]
    C79 repair::an_unreadable_block_does_not_count_as_zeros [UnreadableIsZero "R1"]
    C80 repair::a_tail_file_proves_that_a_slot_belongs_to_the_volume [TailIsNobodys "L2"]
    C81 repair::old_superblocks_are_removed_by_a_later_attempt [RemoveOnce "L2"]
    C82 repair::a_slot_keeps_its_join_point_while_it_has_a_gap [WholeWithGaps "R1"]
    C83 repair::repair_gives_up_on_a_group_without_a_good_copy [RepairForever "L1"]
    C84 reclaiming::nothing_is_punched_before_a_manifest_frees_it [PunchEarly "S1"]
    C85 reclaiming::an_overtaken_writer_punches_nothing [PunchUnfenced "S6"]
    C86 reclaiming::a_range_freed_during_a_fence_check_waits_for_the_next [PunchByOldFence "S6"]
    C87 reclaiming::nothing_that_a_view_reads_is_punched [PunchUnderView "S1"]
    C88 reclaiming::a_slow_slot_punches_after_its_late_writes [PunchAhead "G1"]
    C89 reclaiming::a_page_is_relocated_with_its_whole_chain [StraddlingStays "S1"]
    C89 reclaiming::the_page_table_learns_of_relocated_pages [RelocationUnlisted "S1"]
    C89 reclaiming::nodes_of_the_page_table_are_relocated [NodesStay "S1"]
    C90 reclaiming::a_commit_wins_over_a_relocation [RelocationOverwrites "S1"]
    C91 reclaiming::a_sample_never_decides_that_an_extent_is_dead [SampleTrusted "S1"]
    C92 reclaiming::a_slot_that_was_unavailable_punches_later [PunchForgotten "G1"]
    C93 reclaiming::a_lost_segment_is_allocated_before_it_is_written [GroupForgotten "G2"]
    C94 reclaiming::a_log_that_grows_faster_than_it_is_sampled_is_reclaimed []
    C94 reclaiming::a_dead_frame_is_punched []
    C95 past_states::a_snapshot_keeps_its_page_table [SnapshotUnpinned "S1"]
    C96 past_states::an_old_extent_may_hold_the_newest_state [DeadByLsn "S1"]
    C97 past_states::giving_up_a_rewind_keeps_the_one_before [GiveUpForgets "S1"]
    C98 past_states::a_rewind_can_be_undone [UndoLost "S1"]
    C99 past_states::a_point_in_time_means_the_last_commit_before_it [FirstStamp "S1"]
    C100 past_states::nothing_is_punched_while_a_clone_shares_segments [CloneSharesHole "S1"]
    C108 past_states::an_unfinished_clone_is_no_volume [CloneUnmarked "S1"]
    C118 past_states::a_clone_by_reflink_waits_until_its_state_is_durable []
    C101 opening::a_refused_open_takes_its_claims_back [ClaimStays "G3"]
    C102 tail_files::a_claim_stays_where_its_tail_file_does [TailUnclaimed "A1"]
    C103 mounts::a_disk_that_is_not_mounted_is_not_blank [MountNotAsked "W1"]
    C103 mounts::the_mount_of_an_absent_slot_is_remembered [MountForgotten "W1"]
    C104 zeroing::the_clean_mark_waits_for_space_that_is_given_back [CleanUnderGivingBack "W2"]
    C104 zeroing::the_clean_mark_waits_for_a_slot_that_has_rejoined [CleanBesideRejoin "W2"]
    C105 repair::a_segment_that_vanished_is_a_gap [LossUnseen "R1"]
    C105 zeroing::zeros_in_an_older_segment_are_a_gap [ZerosUnseen "R1"]
    C106 repair::a_close_waits_for_slots_that_lack_something [CloseForgets "L1"]
    C106 repair::a_close_waits_for_slots_no_longer_than_it_may []
    C107 tail_files::short_lives_leave_no_unused_space [OlderSpaceStays "G4"]
    C110 forks::an_old_disk_does_not_undo_a_restore [HighestGoesOn "S2"]
    C111 forks::a_slot_that_went_on_apart_keeps_its_commits []
    C112 forks::a_slot_that_went_on_apart_does_not_rejoin [ApartRejoins "S1"]
    C113 forks::nobody_chooses_between_equal_histories [TieGoesOn "S2"]
    C114 forks::two_histories_may_part_within_an_epoch []
    C115 forks::a_successors_slots_are_not_passed_over [SuccessorPassedOver "S6"]
    C116 forks::a_slot_that_rejoined_late_keeps_its_commits []
    C117 opening::an_older_release_refuses_a_newer_log [OldFormatStays "S1"]
    C120 members::the_board_moves_only_after_a_clear_fence_check [BoardBeforeFence "S2"]
    C121 members::a_group_in_the_files_counts_only_with_a_proof [ShownBeforeProof "S2", DroppedTailShown "S", PublishedShown "S2"]
    C122 members::a_member_shows_whole_mtrs [HalfMtrShown "S3"]
    C123 members::a_member_follows_only_decisions_that_stand [FollowsUndecided "S2"]
    C124 members::a_member_takes_up_checkpoints_and_rewinds [LayerDroppedEarly "S1", RewindUnfollowed "S1"]
    C125 members::nothing_that_a_member_holds_is_punched [HoldOfNewest "G2", HoldsUnasked "G2"]
    C126 members::an_heir_is_the_witness_of_the_last_commit [WitnessForgotten "S1", WarmFromVdl "S1"]
    C127 members::a_member_never_goes_back [SeenUncompared "S2"]
    C128 members::a_member_verifies_the_board [SkipGroupCheck "S1"]
    C129 members::an_heir_claims_before_it_reads [WarmUnclaimed "S1"]
    C130 cold::a_fragment_is_not_written_over_its_copy [FragmentInPlace "S1"]
    C131 cold::no_slot_swaps_while_another_has_a_gap [SwapBesideGap "S1"]
    C132 cold::repair_makes_no_first_fragment [RepairCodes "S1"]
    C133 cold::a_slot_punches_only_beside_a_fragment_that_verifies [FragmentTrusted "S1"]
    C134 cold::a_fragment_that_is_found_in_place_is_flushed [SwapUnflushed "S1"]
    C135 cold::all_processes_make_the_same_fragments [EncodedOtherwise "S1"]
    C136 cold::a_hole_without_a_fragment_is_a_gap [HoleTrusted "R1"]
    C137 cold::nothing_swaps_beside_an_earlier_writer [SwapUndrained "S1"]
    C138 cold::an_overtaken_writer_swaps_nothing [SwapUnfenced "S6"]
    C139 cold::a_read_asks_for_copies_again [FormsAskedOnce "S1"]
    C140 cold::fragments_stay_until_their_whole_stripe_is_freed [PartOfStripePunched "S1"]
    C141 cold::the_bit_stays_until_all_slots_have_gone_back [BitClearedEarly "R1"]
    C142 forks::two_histories_may_part_within_a_coded_stripe []
    C150 named_forks::a_forks_directories_are_durable_before_its_pin [ForkUnsynced "N1"]
    C151 named_forks::a_forks_pin_goes_before_its_files [FilesBeforePin "N1"]
    C152 named_forks::leftovers_are_deleted_only_after_a_checkpoint [LeftoverUnreleased "N2"]
    C153 named_forks::a_fork_is_not_written_while_its_removal_is_in_doubt [RemovalUnannounced "N2"]
    C154 named_forks::a_parent_frees_nothing_that_a_fork_reads [ForkUnpinned "N1"]
    C155 named_forks::a_rewind_keeps_the_pins_of_forks [RewindDropsForks "N2"]
    C156 named_forks::a_scratch_fork_keeps_its_pin_while_it_is_open [ScratchReleased "N1"]
    C157 named_forks::a_reset_takes_effect_in_one_checkpoint [ResetInTwoSteps "N2", RenameBeforePin "N1"]
    C158 named_forks::an_interrupted_reset_is_decided_by_a_checkpoint [SettledUnconfirmed "N2"]
    C159 named_forks::a_removal_decides_an_interrupted_reset_first [ResetOutlivesRemoval "N2"]
    C160 named_forks::a_reset_keeps_a_directory_that_was_rebuilt [RebuiltReplaced "N1"]
    C161 named_forks::a_disk_that_returns_with_an_earlier_fork_gets_the_new_one [EarlierForkUnmarked "N1"]
    C162 named_forks::an_old_mark_deletes_no_fork [MarkTrusted "N1"]
    C163 named_forks::a_name_in_another_case_changes_no_fork [NameTrusted "N1"]
    C164 named_forks::directories_are_deleted_only_if_no_pin_names_them [OwnerUnchecked "N1"]
    C165 named_forks::a_checkpoint_may_be_the_first_record_of_a_fork [WindowOfNewFork "N1"]
    C166 named_forks::a_fork_gets_no_pin_after_a_key_change [PinUnderFormerKey "N1"]
    C167 named_forks::the_parents_new_key_opens_a_fork_that_a_key_change_has_not_reached [ForkKeyUnrelated "N1"]
    C170 overwritten::an_overwritten_volume_opens_as_the_copy [LeftoversWin "A1"]
    C171 overwritten::a_copy_that_has_diverged_opens_too []
    C172 overwritten::slots_that_were_rolled_back_are_no_copy [GoneUnproven "S1"]
    C173 overwritten::one_slot_with_the_log_undoes_a_copy [GoneOnOneSlot "S"]
    C174 overwritten::an_opener_may_die_while_it_sets_files_aside [LeftoversStay "L1"]
    C175 overwritten::a_writer_stops_when_no_slot_has_its_log [AckAfterLoss "S1"]
    C176 overwritten::a_copy_wins_over_log_in_other_segments [LastSegmentIgnored "S"]
    C177 overwritten::one_newer_slot_undoes_a_copy_in_another_segment [LowestSegmentCounts "S1"]
    C178 opening::one_of_two_disks_keeps_every_commit []
}

#[test]
fn a_slot_that_was_behind_lists_no_gap_once_it_is_written() {
    copies::a_slot_that_was_behind_lists_no_gap_once_it_is_written().unwrap();
}

#[test]
fn a_read_tells_damage_from_a_slot_that_is_behind() {
    copies::a_read_tells_damage_from_a_slot_that_is_behind().unwrap();
}

#[test]
fn a_disk_that_fails_its_reads_is_reported_as_such() {
    votes::a_disk_that_fails_its_reads_is_reported_as_such().unwrap();
}

#[test]
fn fence_checks_by_workers_need_no_pause() {
    overtaken::fence_checks_by_workers_need_no_pause().unwrap();
}

#[test]
fn a_view_of_the_newest_state_ends_with_the_volume() {
    writer::a_view_of_the_newest_state_ends_with_the_volume().unwrap();
}

#[test]
fn the_protocol_page_names_every_counterexample_test() {
    let page = include_str!("../../manual/protocol.md");
    let (_, section) = page.split_once("\n## Counterexamples\n").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    // Outside of the code in backticks stand the numbers, within it the names of the tests.
    let (mut number, mut named) = ("", Vec::new());
    for (i, text) in section.split('`').enumerate() {
        if i % 2 == 0 {
            number = text.split("**").filter(|t| t.starts_with('C')).last().unwrap_or(number);
        } else if text.contains('_') && !text.contains(' ') {
            named.push((number, text));
        }
    }
    assert_eq!(named, NAMES);
}

#[cfg(quorate_bugs)]
#[test]
fn every_seeded_bug_fails_its_counterexample_test() {
    let mut missed = Vec::new();
    let seeded = || SEEDED.iter().chain(tables::SEEDED);
    for (name, play, bug, promise) in seeded() {
        let played = with(*bug, || std::panic::catch_unwind(play));
        let result = played.unwrap_or_else(|_| Err("it panics".into()));
        println!("{bug:?}: {name}: {result:?}");
        if !result.as_ref().is_err_and(|e| e.starts_with(promise)) {
            missed.push(format!("{bug:?} ({name}): {result:?}"));
        }
    }
    for bug in Bug::ALL.iter().filter(|b| !Bug::OF_UNITS.contains(b) && !seeded().any(|s| s.2 == **b)) {
        missed.push(format!("{bug:?} has no scenario"));
    }
    assert!(missed.is_empty(), "not noticed:\n{}", missed.join("\n"));
}
