groups:
  - name: quorate
    rules:
      - alert: QuorateNoWriter
        expr: quorate_writer == 0 unless quorate_standby == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No process has the volume open for writing."}
      - alert: QuorateNoCopy
        expr: quorate_unrepairable > 0
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Part of the log has no good copy. Reconnect the missing disks."}
      - alert: QuorateNoSpareSlot
        expr: sum without (slot) (quorate_slot_up) <= 4
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "At most four copies are available, and commits need four. Replace the failed disk."}
      - alert: QuorateSlotNotWhole
        expr: quorate_slots_whole < 6
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A copy is incomplete. Run quorate info."}
      - alert: QuorateDiskFull
        expr: quorate_slot_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "One of the volume's disks is full."}
      - alert: QuorateNearLimit
        expr: quorate_log_bytes / quorate_log_max_bytes > 0.85
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The log is near its limit. Free pages, or raise max_bytes."}
      - alert: QuorateBadCopies
        expr: increase(quorate_bad_copies_total[1h]) > 10
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "Reads are finding corrupted copies. Check the disks."}
      - alert: QuorateMemberLags
        expr: quorate_member_lag_bytes > 1e9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A member is stopped or too slow. Run quorate members."}
      - alert: QuorateBackupLate
        expr: quorate_backup_lag_seconds > quorate_backup_rpo_seconds
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Recent commits have not been backed up. Run quorate info."}
      # A rule without series cannot fire, so these two watch the exporter.
      # In jobs not named "quorate", the alert for a dead exporter resolves after a day.
      - alert: QuorateExporterDown
        expr: up == 0 and on (job, instance) (up{job="quorate"} or last_over_time(quorate_status[1d]))
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The exporter is not responding, so the volume's state is unknown. Start quorate metrics."}
      - alert: QuorateNoMetrics
        expr: absent(quorate_status)
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Prometheus has no metrics for any volume. Check its targets."}
  # One alert for each condition. `quorate info` shows the cause.
  - name: quorate-conditions
    rules:
      - alert: QuorateVolumeUnreadable
        expr: quorate_condition{name="volume_unreadable"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The volume cannot be read. Check that its disks are mounted; quorate info shows each copy."}
      - alert: QuorateNoWriteQuorum
        expr: quorate_condition{name="no_write_quorum"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Fewer than four copies are available. Reconnect a missing disk, then run quorate repair."}
      - alert: QuorateNoGoodCopy
        expr: quorate_condition{name="no_good_copy"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Part of the log has no reachable good copy. Reconnect the missing disks, or restore from the backup."}
      - alert: QuorateCopiesDiffer
        expr: quorate_condition{name="copies_differ"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Two copies have valid checksums but different contents. Run quorate verify, and replace the copy that differs from the others."}
      - alert: QuorateTablesDamaged
        expr: quorate_condition{name="tables_damaged"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Tables or files are damaged. Rewind or restore from the backup, then run quorate verify."}
      - alert: QuorateCopiesDamaged
        expr: quorate_condition{name="copies_damaged"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "Some copies are damaged. Run quorate scrub, and replace the disk if the damage recurs."}
      - alert: QuorateDiskFailing
        expr: quorate_condition{name="disk_failing"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "A disk keeps failing. quorate info names it. Replace it."}
      - alert: QuorateLayoutUnsafe
        expr: quorate_condition{name="layout_unsafe"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "One disk holds too many copies to be lost. Give each directory a disk of its own."}
      - alert: QuorateSlotUnavailable
        expr: quorate_condition{name="slot_unavailable"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A copy is unavailable. Reconnect its disk or run quorate replace, then run quorate repair."}
      - alert: QuorateDiskFullCondition
        expr: quorate_condition{name="disk_full"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A disk is full. Free up space, or move its copies with quorate replace."}
      - alert: QuorateCopiesIncomplete
        expr: quorate_condition{name="copies_incomplete"} == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Some copies still need to be checked or repaired. Wait for the writer to finish, or run quorate repair."}
      - alert: QuorateWriterSilent
        expr: quorate_condition{name="writer_silent"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The writer is suspended or hung. Resume it with kill -CONT, or restart it."}
      - alert: QuorateWriterEnded
        expr: quorate_condition{name="writer_ended"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The writer no longer accepts commits. Fix the cause, then reopen the volume."}
      - alert: QuorateWriterDied
        expr: quorate_condition{name="writer_died"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The last writer exited without closing the volume. Restart the program, or run quorate repair."}
      - alert: QuorateCommitsStalled
        expr: quorate_condition{name="commits_stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Commits are waiting, and none are completing. Check the disks with quorate top."}
      - alert: QuorateOutOfSpace
        expr: quorate_condition{name="out_of_space"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Commits are failing because the volume is full. Free up disk space, delete data or snapshots, or raise max_bytes."}
      - alert: QuorateLogNearLimit
        expr: quorate_condition{name="log_near_limit"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The log is near its limit. Remove data or snapshots, or raise max_bytes."}
      - alert: QuorateHistoryCutShort
        expr: quorate_condition{name="history_cut_short"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The history window is shorter than configured. Raise its size limit or shorten it with quorate window."}
      - alert: QuorateLimitReached
        expr: quorate_condition{name="limit_reached"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The writer has hit an operating system limit. Raise the limit that quorate info reports."}
      - alert: QuorateThreadPanicked
        expr: quorate_condition{name="thread_panicked"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "A quorate thread has panicked. Restart the process, and report its output as a bug."}
      - alert: QuorateMemberStuck
        expr: quorate_condition{name="member_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A member has stopped following the writer. Resume its process, or restart it with the volume's current key."}
      - alert: QuorateHeirDied
        expr: quorate_condition{name="heir_died"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A failover candidate has died and has not been replaced. Restart it."}
      - alert: QuorateMergeStuck
        expr: quorate_condition{name="merge_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Buffered writes cannot be merged into their tables. Free up space, or reconnect a missing disk."}
      - alert: QuorateColdStuck
        expr: quorate_condition{name="cold_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Erasure coding is stuck, so new data needs space for six full copies. Fix the cause, and watch the free space."}
      - alert: QuorateMountFull
        expr: quorate_condition{name="mount_full"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The mount is full and is rejecting writes. Delete files or snapshots, free up disk space, or raise max_bytes."}
      - alert: QuorateMountStuck
        expr: quorate_condition{name="mount_stuck"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The mount cannot commit writes that it has accepted. Fix the cause; remount if the writer has failed."}
      - alert: QuorateServerDown
        expr: quorate_condition{name="server_down"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The database is not being served. Check that quorate serve is running, and read its log."}
      - alert: QuorateReplicaFailing
        expr: quorate_condition{name="replica_failing"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "quorate serve cannot keep a replica running. Run quorate cluster status to see why."}
      - alert: QuorateFailOverBlocked
        expr: quorate_condition{name="fail_over_blocked"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A failover candidate would be unable to start the server. Run quorate cluster status to see why."}
      - alert: QuorateIndexesOutdated
        expr: quorate_condition{name="indexes_outdated"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Indexes were built with another sort order, and may miss rows. Run quorate info to see which."}
      - alert: QuoratePeersStale
        expr: quorate_condition{name="peers_stale"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "External replicas or subscribers are out of sync after a rewind. Recreate them."}
      - alert: QuorateFilesOutside
        expr: quorate_condition{name="files_outside"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The database has unprotected data outside the volume. Move it into the server's directory."}
      - alert: QuorateForkKeysDiffer
        expr: quorate_condition{name="fork_keys_differ"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A named fork has different keys from its parent. Run quorate key set again."}
      - alert: QuorateMountNearlyFull
        expr: quorate_condition{name="mount_nearly_full"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Less than a tenth of the mount is free. Remove files or snapshots, free space on the disks, or raise max_bytes."}
      - alert: QuorateVolumeFenced
        expr: quorate_condition{name="volume_fenced"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "This volume is no longer the primary. Write to the promoted standby, and let this volume catch up with quorate follow."}
      - alert: QuorateBucketAway
        expr: quorate_condition{name="bucket_away"} == 1
        labels: {severity: critical}
        annotations: {summary: "Synchronous commits cannot reach the bucket. Restore access, or turn off synchronous commits if no standby has taken over."}
      - alert: QuorateNoPrimary
        expr: quorate_condition{name="no_primary"} == 1
        labels: {severity: critical}
        annotations: {summary: "No site is accepting writes. Start the primary, or run quorate promote at one site."}
      - alert: QuorateSiteNotReady
        expr: quorate_condition{name="site_not_ready"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Another site is silent or could not take over, or failover is paused. Run quorate info to see which."}
      - alert: QuorateSecretsDiffer
        expr: quorate_condition{name="secrets_differ"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A standby lacks the primary's keys for TLS or tokens. Run quorate info to see which files to copy."}
      - alert: QuorateSwitchUnfinished
        expr: quorate_condition{name="switch_unfinished"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "A switchover has stopped commits but has not uploaded the last ones. Run quorate switch again before you promote."}
      - alert: QuorateBackupLateCondition
        expr: quorate_condition{name="backup_late"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The backup is behind its recovery point objective. Run quorate backup run, or turn it off with quorate backup stop."}
      - alert: QuorateBackupFailing
        expr: quorate_condition{name="backup_failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The backup is failing. Fix the cause, then run quorate backup run again."}
      - alert: QuorateBackupStopped
        expr: quorate_condition{name="backup_stopped"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The backup process has exited or is suspended. Resume it, run quorate backup run again, or turn the backup off with quorate backup stop."}
      - alert: QuorateBackupNotPruned
        expr: quorate_condition{name="backup_not_pruned"} == 1
        for: 1h
        labels: {severity: notice}
        annotations: {summary: "Old objects cannot be deleted, so the bucket keeps growing. Grant delete permission, or occasionally run the backup with credentials that have it."}
      - alert: QuorateCheckIncomplete
        expr: quorate_condition{name="check_incomplete"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The check lacks the key or access to the bucket, so it may have missed a problem. Run quorate info for the cause."}
      - alert: QuorateBackupGap
        expr: quorate_condition{name="backup_gap"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Log was freed before it was shipped, so some past states cannot be restored. Keep the backup running, or raise its --hold."}
      - alert: QuorateDrillFailed
        expr: quorate_condition{name="drill_failed"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "The last restore test failed. Fix the cause or run quorate backup run --anew, then run quorate backup drill on the volume."}
      - alert: QuorateVerifyFailed
        expr: quorate_condition{name="verify_failed"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "The last backup verification failed. Fix the cause or run quorate backup run --anew, then run quorate backup verify on the volume."}
      - alert: QuorateStandbyStopped
        expr: quorate_condition{name="standby_stopped"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "No process is updating the standby. Resume or restart quorate follow, or run quorate promote."}
      - alert: QuorateStandbyFailing
        expr: quorate_condition{name="standby_failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby cannot read its bucket or write to its disks. Fix the cause; it retries automatically."}
      - alert: QuorateStandbyBehind
        expr: quorate_condition{name="standby_behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby has fallen behind its bucket. Check the network, and run quorate backup status."}
      - alert: QuorateRestoreIncomplete
        expr: quorate_condition{name="restore_incomplete"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Part of the log is still only in the bucket. Keep the bucket until the writer has fetched it, or run quorate repair."}
      - alert: QuorateRestoreFailing
        expr: quorate_condition{name="restore_failing"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Part of the log cannot be fetched from the bucket. Restore access and run quorate repair, with --upstream URL if the bucket has moved."}
