# Alerting rules for Prometheus. docs/operate/alerts.md explains each.
# Every node reports the faults of the whole cluster. The rules expect one job for each cluster, with a name that
# begins with "kvorum".
groups:
  - name: kvorum
    rules:
      - alert: KvorumReplicaPaused
        expr: max by (job) (kvorum_fault{fault="replica_paused"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: A command keeps killing nodes, and a replica is paused before it.
          description: See `kvorum ctl paused list`.
      - alert: KvorumNoPrimary
        expr: max by (job) (kvorum_fault{fault="no_primary"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: A shard or the shard manager has no primary.
          description: Start the nodes that are down.
      - alert: KvorumNoMajority
        expr: max by (job) (kvorum_fault{fault="no_majority"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Half of the replicas of a shard or more do not answer.
          description: Start the nodes that are down.
      - alert: KvorumRunningTwice
        expr: max by (job) (kvorum_fault{fault="running_twice"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Two processes answer as the same node.
          description: Stop the process whose directory is a copy.
      - alert: KvorumDiskFull
        expr: max by (job) (kvorum_fault{fault="disk_full"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: A node refuses writes for lack of disk space.
          description: Delete keys, or free space on the disk.
      - alert: KvorumMemoryFull
        expr: max by (job) (kvorum_fault{fault="memory_full"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: A node's data has 99 % of its limit, or 80 % while clients get OOM.
          description: Add nodes, delete keys, or raise the limit with CONFIG SET maxmemory.
      - alert: KvorumNodeDamaged
        expr: max by (job) (kvorum_fault{fault="node_damaged"}) == 1
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: A disk lost data that its node had acknowledged.
          description: Keep its files. It replaces itself, or says what it waits for.
      - alert: KvorumFilesMissing
        expr: max by (job) (kvorum_fault{fault="files_missing"}) == 1
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: Files of a running node were deleted, replaced or cut.
          description: Take a backup now, and then replace the node. Do not restart it.
      - alert: KvorumCertificateExpired
        expr: max by (job) (kvorum_fault{fault="certificate_expired"}) == 1
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: The certificate of a node or router has expired.
          description: Replace the certificate's files. No restart is needed.
      - alert: KvorumNodeDown
        expr: max by (job) (kvorum_fault{fault="node_down"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node that is not drained does not answer.
          description: Start or replace the node.
      - alert: KvorumDiskLow
        expr: max by (job) (kvorum_fault{fault="disk_low"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node's free space is under its reserve plus a margin.
          description: Delete keys, or free space on the disk.
      - alert: KvorumMemoryLow
        expr: max by (job) (kvorum_fault{fault="memory_low"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node's data has 80 % of its limit.
          description: Add nodes, delete keys, or raise the limit with CONFIG SET maxmemory.
      - alert: KvorumNodeNotReady
        expr: max by (job) (kvorum_fault{fault="node_not_ready"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node answers, but is loading, stopping or cut off.
          description: If this lasts, read the node's log.
      - alert: KvorumNodeUnheard
        expr: max by (job) (kvorum_fault{fault="node_unheard"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A replica has missed heartbeats for a second.
          description: Check the network between the nodes.
      - alert: KvorumPortUnreachable
        expr: max by (job) (kvorum_fault{fault="port_unreachable"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Other nodes hear a node, but cannot connect to its client port.
          description: Let the other nodes reach its advertised client address.
      - alert: KvorumClockWrong
        expr: max by (job) (kvorum_fault{fault="clock_wrong"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node's clock differs from those of the others.
          description: Correct the machine's clock, and run NTP.
      - alert: KvorumDiskSlow
        expr: max by (job) (kvorum_fault{fault="disk_slow"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The syncs of a node take 400 ms or more.
          description: Check the disk, and what else uses it.
      - alert: KvorumBugContained
        expr: max by (job) (kvorum_fault{fault="bug_contained"}) == 1
        labels: {severity: warning}
        annotations:
          summary: A bug has failed a request, an index or a backup of a node.
          description: Report the lines of its log. Restart the node to end the fault.
      - alert: KvorumRepairStuck
        expr: max by (job) (kvorum_fault{fault="file_damaged"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node has not finished the repair of a damaged file.
          description: Keep the node running, and check its disk.
      - alert: KvorumReplicaBehind
        expr: max by (job) (kvorum_fault{fault="replica_behind"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A replica stays behind its primary.
          description: Stop no other node. If the replica is not catching up, check its disk and network.
      - alert: KvorumRouterNotReady
        expr: max by (job) (kvorum_fault{fault="router_not_ready"}) == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: A router does not answer the nodes, or reaches none.
          description: Start the router, or read its log.
      - alert: KvorumMovesLackRoom
        expr: max by (job) (kvorum_fault{fault="moves_lack_room"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Data should move, and no node has room for it.
          description: Add nodes, delete keys, or raise the limit with CONFIG SET maxmemory.
      - alert: KvorumMovesStuck
        expr: max by (job) (kvorum_fault{fault="moves_stuck"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Slots should move, and no move has made progress for two minutes.
          description: Check the shards that `kvorum ctl moves list` names.
      - alert: KvorumTooFewReplicas
        expr: max by (job) (kvorum_fault{fault="too_few_replicas"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A shard lacks a replica, and none is being made.
          description: Add a node.
      - alert: KvorumBackupFailed
        expr: max by (job) (kvorum_fault{fault="backup_failed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last backup failed.
          description: Remove the cause. The next good backup ends the fault.
      - alert: KvorumBackupLate
        expr: max by (job) (kvorum_fault{fault="backup_late"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: There was no good backup for two intervals of the schedule.
          description: Check the backup settings and the log of the manager's primary.
      - alert: KvorumJournalLate
        expr: max by (job) (kvorum_fault{fault="journal_late"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The journal has had no mark for two intervals and ten seconds.
          description: Remove the cause, and give all nodes the journal's settings.
      - alert: KvorumStandbyLate
        expr: max by (job) (kvorum_fault{fault="standby_late"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The standby is behind its source, or has no sound copy.
          description: Check the source's journal, and that all nodes can read it.
      - alert: KvorumCertificateExpiring
        expr: max by (job) (kvorum_fault{fault="certificate_expiring"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of a node or router expires within 14 days.
          description: Replace the certificate's files. No restart is needed.
      - alert: KvorumUnreachable
        # Only nodes have kvorum_ready. A job should have it if a target is down and no router reaches a node, or
        # if it had nodes lately: service discovery may drop dead targets.
        expr: >-
          (
            (min by (job) (up{job=~"kvorum.*"}) == 0 unless max by (job) (kvorum_router_ready) == 1)
            or max by (job) (max_over_time(kvorum_ready[1h]))
          ) unless max by (job) (kvorum_ready)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node answers Prometheus.
          description: Start the cluster, or check the network and the certificates.
      - alert: KvorumRouterCutOff
        expr: kvorum_router_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A router gets no requests to the nodes.
          description: Read the reason at the router's /readyz.
      - alert: KvorumDivergence
        expr: increase(kvorum_divergences_total[1h]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: A replica differed from the majority.
          description: Check that node's memory and disk.
      - alert: KvorumDamagedFiles
        expr: increase(kvorum_damaged_files_total[1h]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: A node has found a damaged file, and repairs it.
          description: Check that node's disk, which may be dying.
      - alert: KvorumNodeReplaced
        expr: kvorum_replaced == 1
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: A damaged or emptied node has joined as a new node in the last day.
          description: Check that node's disk, which may be dying.
      - alert: KvorumUnknownOutcomes
        expr: >-
          sum by (job) (
            rate(kvorum_commands_total{outcome="unknown"}[5m])
            or rate(kvorum_router_commands_total{outcome="unknown"}[5m])
          ) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: Clients got -UNKNOWN.
          description: Look for a shard without a majority, or a disk that stalled.
      - alert: KvorumOpenFiles
        expr: process_open_fds{job=~"kvorum.*"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: New connections will fail soon.
          description: Raise the limit of open files.
