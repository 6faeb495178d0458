groups:
  - name: quorate
    rules:
      - alert: QuorateNoWriter
        expr: quorate_writer == 0 unless quorate_standby == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No process writes the volume."}
      - alert: QuorateNoCopy
        expr: quorate_unrepairable > 0
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "A part of the log has no good copy. Reconnect the missing disks."}
      - alert: QuorateNoSpareSlot
        expr: sum without (slot) (quorate_slot_up) <= 4
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "One more failure stops commits. Replace the failed disk."}
      - alert: QuorateSlotNotWhole
        expr: quorate_slots_whole < 6
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A slot lacks data. Run quorate info."}
      - alert: QuorateDiskFull
        expr: quorate_slot_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "A slot's disk is full."}
      - alert: QuorateNearLimit
        expr: quorate_log_bytes / quorate_log_max_bytes > 0.85
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The log is near its limit. Free pages, or raise max_bytes."}
      - alert: QuorateBadCopies
        expr: increase(quorate_bad_copies_total[1h]) > 10
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "Reads meet bad copies. Check the disks."}
      - alert: QuorateMemberLags
        expr: quorate_member_lag_bytes > 1e9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A member is stopped or too slow. Run quorate members."}
      - alert: QuorateBackupLate
        expr: quorate_backup_lag_seconds > quorate_backup_rpo_seconds
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Commits are not in the bucket. Run quorate info."}
      # A rule without series cannot fire, so these two watch the exporter.
      # Outside of the job "quorate" a dead exporter is known for a day.
      - alert: QuorateExporterDown
        expr: up == 0 and on (job, instance) (up{job="quorate"} or last_over_time(quorate_status[1d]))
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The exporter does not answer, so nothing is known of the volume. Start quorate metrics."}
      - alert: QuorateNoMetrics
        expr: absent(quorate_status)
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Prometheus has no volume's status. Check its targets."}
  # One alert for each condition. `quorate info` shows the cause.
  - name: quorate-conditions
    rules:
      - alert: QuorateVolumeUnreadable
        expr: quorate_condition{name="volume_unreadable"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The volume cannot be opened for reading. Remove the cause, such as a disk that is not mounted; quorate info shows each slot."}
      - alert: QuorateNoWriteQuorum
        expr: quorate_condition{name="no_write_quorum"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Fewer than four slots can be used. Bring a missing disk back, then run quorate repair."}
      - alert: QuorateNoGoodCopy
        expr: quorate_condition{name="no_good_copy"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "A part of the log has no good copy in reach. Bring the missing disks back, or restore the backup."}
      - alert: QuorateCopiesDiffer
        expr: quorate_condition{name="copies_differ"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Two copies verify and differ. Run quorate verify, and replace the slot that differs from the others."}
      - alert: QuorateTablesDamaged
        expr: quorate_condition{name="tables_damaged"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Tables or files are damaged. Go back to an earlier state or restore the backup, then run quorate verify."}
      - alert: QuorateCopiesDamaged
        expr: quorate_condition{name="copies_damaged"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "Copies are damaged. Run quorate scrub, and replace a disk on which this comes back."}
      - alert: QuorateSlotUnavailable
        expr: quorate_condition{name="slot_unavailable"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A slot cannot be used. Bring its disk back or run quorate replace, then run quorate repair."}
      - alert: QuorateDiskFullCondition
        expr: quorate_condition{name="disk_full"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A slot's disk is full. Free space on the disk, or move the slot with quorate replace."}
      - alert: QuorateCopiesIncomplete
        expr: quorate_condition{name="copies_incomplete"} == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Log is still to be compared or copied. Wait while a process writes the volume, or run quorate repair."}
      - alert: QuorateWriterSilent
        expr: quorate_condition{name="writer_silent"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The writer is stopped, or hangs. Continue the process with kill -CONT, or end it and start it again."}
      - alert: QuorateWriterEnded
        expr: quorate_condition{name="writer_ended"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The writer takes no more commits. Remove the cause, then close the volume and open it again."}
      - alert: QuorateWriterDied
        expr: quorate_condition{name="writer_died"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The last writer has not closed the volume, and none has followed. Start the program again, or run quorate repair."}
      - alert: QuorateCommitsStalled
        expr: quorate_condition{name="commits_stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Commits wait, and none is acknowledged. Remove the cause; quorate top shows each slot."}
      - alert: QuorateOutOfSpace
        expr: quorate_condition{name="out_of_space"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "Commits are refused for lack of space. Free space on the disks, remove data or snapshots, or raise max_bytes."}
      - alert: QuorateLogNearLimit
        expr: quorate_condition{name="log_near_limit"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The log is near its limit. Remove data or snapshots, or raise max_bytes."}
      - alert: QuorateHistoryCutShort
        expr: quorate_condition{name="history_cut_short"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The history window is shorter than its time. Give it more bytes or less time with quorate window."}
      - alert: QuorateLimitReached
        expr: quorate_condition{name="limit_reached"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A limit of the process or the machine holds up the writer. Raise the limit that the cause names."}
      - alert: QuorateThreadPanicked
        expr: quorate_condition{name="thread_panicked"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "A thread of this library has panicked. Restart the process, and report what it has printed."}
      - alert: QuorateMemberStuck
        expr: quorate_condition{name="member_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A member does not follow the log. Continue the member's process, or restart it with the volume's present key."}
      - alert: QuorateHeirDied
        expr: quorate_condition{name="heir_died"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "An heir has died, and none has joined in its place. Start it again."}
      - alert: QuorateMergeStuck
        expr: quorate_condition{name="merge_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Entries of the write buffer cannot be merged into their tables. Make room, or bring a missing disk back."}
      - alert: QuorateColdStuck
        expr: quorate_condition{name="cold_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Cold log cannot change its form, and new log takes the space of six copies. Remove the cause, and watch the free space."}
      - alert: QuorateMountFull
        expr: quorate_condition{name="mount_full"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The mount refuses writes for lack of room. Remove files or snapshots, free space on the disks, or raise max_bytes."}
      - alert: QuorateMountStuck
        expr: quorate_condition{name="mount_stuck"} == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The mount cannot commit writes that it has answered. Remove the cause; if the writer has ended, mount again."}
      - alert: QuorateServerDown
        expr: quorate_condition{name="server_down"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "quorate serve cannot keep its database server running. Remove the cause that the server's log names."}
      - alert: QuorateReplicaFailing
        expr: quorate_condition{name="replica_failing"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "quorate serve cannot keep a replica running. Remove the cause that quorate cluster status names."}
      - alert: QuorateFailOverBlocked
        expr: quorate_condition{name="fail_over_blocked"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A second quorate serve could not start the server. Remove the cause that quorate cluster status names."}
      - alert: QuoratePeersStale
        expr: quorate_condition{name="peers_stale"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Standbys or subscribers of the database have not followed its rewind. Make them anew."}
      - alert: QuorateFilesOutside
        expr: quorate_condition{name="files_outside"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The database has data outside of the volume. Move it into the server's directory."}
      - alert: QuorateForkKeysDiffer
        expr: quorate_condition{name="fork_keys_differ"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A named fork does not have the keys of its parent. Run `quorate key set` again."}
      - alert: QuorateMountNearlyFull
        expr: quorate_condition{name="mount_nearly_full"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Less than a tenth of the mount is free. Remove files or snapshots, free space on the disks, or raise max_bytes."}
      - alert: QuorateVolumeFenced
        expr: quorate_condition{name="volume_fenced"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The volume was given up for a standby. Write to the promoted standby, and let this volume catch up with quorate follow."}
      - alert: QuorateBucketAway
        expr: quorate_condition{name="bucket_away"} == 1
        labels: {severity: critical}
        annotations: {summary: "Commits are synchronous, and the bucket does not take them. Bring it back, or leave the mode if no standby has taken over."}
      - alert: QuorateNoPrimary
        expr: quorate_condition{name="no_primary"} == 1
        labels: {severity: critical}
        annotations: {summary: "No site writes the volume. Start the primary, or run quorate promote at one site."}
      - alert: QuorateSwitchUnfinished
        expr: quorate_condition{name="switch_unfinished"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "A switch has stopped commits, and has not shipped the last ones. Run quorate switch again before you promote."}
      - alert: QuorateBackupLateCondition
        expr: quorate_condition{name="backup_late"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A commit is older than the backup's objective, and not in the bucket. Run quorate backup run, or end the backup with quorate backup stop."}
      - alert: QuorateBackupFailing
        expr: quorate_condition{name="backup_failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The backup has met an error. Remove the cause, and run quorate backup run again."}
      - alert: QuorateBackupStopped
        expr: quorate_condition{name="backup_stopped"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The process that shipped the log has died, has failed, or is stopped. Continue it, run quorate backup run again, or end the backup with quorate backup stop."}
      - alert: QuorateBackupNotPruned
        expr: quorate_condition{name="backup_not_pruned"} == 1
        for: 1h
        labels: {severity: notice}
        annotations: {summary: "Old objects cannot be deleted, so the bucket grows. Allow the backup to delete, or run it now and then with credentials that may."}
      - alert: QuorateDrillFailed
        expr: quorate_condition{name="drill_failed"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "The last drill of the backup has failed. Remove the cause or run quorate backup run --anew, then run quorate backup drill on the volume."}
      - alert: QuorateVerifyFailed
        expr: quorate_condition{name="verify_failed"} == 1
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "The last check of the backup's objects has failed. Remove the cause or run quorate backup run --anew, then run quorate backup verify on the volume."}
      - alert: QuorateStandbyStopped
        expr: quorate_condition{name="standby_stopped"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "No process keeps the standby up to date. Run quorate follow again, or quorate promote."}
      - alert: QuorateStandbySilent
        expr: quorate_condition{name="standby_silent"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The standby's process is stopped, or hangs. Continue the process with kill -CONT, or end it and run quorate follow again."}
      - alert: QuorateStandbyFailing
        expr: quorate_condition{name="standby_failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby cannot read its bucket or write its slots. Remove the cause; the standby tries again by itself."}
      - alert: QuorateStandbyBehind
        expr: quorate_condition{name="standby_behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby has not caught up with its bucket for long. Check the network, and the bucket with quorate backup status."}
      - alert: QuorateRestoreIncomplete
        expr: quorate_condition{name="restore_incomplete"} == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A part of the log is only in a bucket. Keep the bucket, and wait while a process writes the volume, or run quorate repair."}
      - alert: QuorateRestoreFailing
        expr: quorate_condition{name="restore_failing"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "A part of the log cannot be fetched from its bucket. Bring the bucket back and run quorate repair, with --upstream URL if it has moved."}
