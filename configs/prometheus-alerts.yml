# Alert rules for Prometheus. Give each cluster and each standalone director a `job` of its own, whose name begins with `lvsd`.
#
# `critical` means that clients are affected, or will be if nobody acts. Each runbook is also on every director.
groups:
  - name: lvsd
    rules:
      - alert: LvsdServiceDown
        expr: min by (job, service) (lvsd_service_state{state="down"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No realserver serves {{ $labels.service }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/realserver-down.md

      - alert: LvsdTooFewRealservers
        expr: lvsd_service_state{state=~"panic|fallback|down"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Too few realservers of {{ $labels.service }} pass their checks at {{ $labels.instance }}; its state is {{ $labels.state }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/everything-held.md

      - alert: LvsdRealserverDown
        expr: lvsd_realserver_state{state=~"down|held"} == 1 unless ignoring (state) lvsd_realserver_other_role
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.realserver }} of {{ $labels.service }} fails its checks at {{ $labels.instance }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/realserver-down.md

      - alert: LvsdVipWithoutOwner
        expr: max by (job, vip) (lvsd_vip_owned or lvsd_vip_owner) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No director owns the VIP {{ $labels.vip }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/vip-nowhere.md

      - alert: LvsdVipWithTwoOwners
        expr: sum by (job, vip) (lvsd_vip_owned) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} directors own the VIP {{ $labels.vip }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/two-answer.md

      - alert: LvsdVipConflict
        expr: increase(lvsd_vip_conflicts_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Another host uses an address of the VIP {{ $labels.vip }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/foreign-mac.md

      - alert: LvsdVipFlaps
        expr: max by (job, vip) (increase(lvsd_vip_transitions_total[1h])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The VIP {{ $labels.vip }} has moved more than five times within an hour."
          runbook: /usr/share/doc/lvsd/docs/runbooks/vip-flaps.md

      - alert: LvsdRoutedVipNotAdvertised
        expr: max by (job, vip) (lvsd_routed_vip_advertised) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No director advertises the VIP {{ $labels.vip }}."
          runbook: /usr/share/doc/lvsd/docs/concepts/routed-vips.md

      - alert: LvsdNoQuorum
        expr: max by (job) (lvsd_cluster_quorate) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The cluster {{ $labels.job }} has no quorum."
          runbook: /usr/share/doc/lvsd/docs/runbooks/no-quorum.md

      # This also concerns a VIP that only one director may own, because of `prefer`, a constraint or a required monitor. Silence the alert for it.
      - alert: LvsdNoStandby
        expr: sum by (job, vip) (lvsd_takeover_ready) < 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No other director could take over the VIP {{ $labels.vip }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/vip-nowhere.md

      # A reminder of unfinished maintenance. LvsdNodeDead and LvsdNoStandby fire earlier, but not for a stopped witness.
      - alert: LvsdRedundancyLost
        expr: max by (job) (lvsd_cluster_redundancy_lost) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Nodes of {{ $labels.job }} are down or in standby, so the next failure can stop VIPs."
          runbook: /usr/share/doc/lvsd/docs/runbooks/redundancy-lost.md

      - alert: LvsdAllDown
        expr: max by (job) (up{job=~"lvsd.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No lvsd of {{ $labels.job }} answers."
          runbook: /usr/share/doc/lvsd/docs/runbooks/node-dead.md

      - alert: LvsdDown
        expr: up{job=~"lvsd.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "lvsd does not answer at {{ $labels.instance }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/status-page.md

      - alert: LvsdNodeDead
        expr: lvsd_node_state{state=~"dead|unknown"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not hear {{ $labels.node }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/node-dead.md

      - alert: LvsdLinkDown
        expr: lvsd_link_up == 0 and on (job, instance, node) lvsd_node_state{state=~"online|standby"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not hear {{ $labels.node }} at {{ $labels.address }}, but on another link."
          runbook: /usr/share/doc/lvsd/docs/runbooks/link-down.md

      - alert: LvsdHeartbeatsLate
        expr: increase(lvsd_heartbeats_late_total[1h]) > 10
        labels: { severity: warning }
        annotations:
          summary: "Heartbeats from {{ $labels.node }} to {{ $labels.instance }} are often late."
          runbook: /usr/share/doc/lvsd/docs/runbooks/heartbeats-late.md

      - alert: LvsdConnectionsNotSynced
        expr: lvsd_sync_state{state="complete"} == 0 and on (job, instance, node) lvsd_node_state{state=~"online|standby"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Connections of {{ $labels.instance }} would break if a VIP moved to {{ $labels.node }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/connections-break.md

      - alert: LvsdConfigDiffers
        expr: lvsd_node_config_match == 0 and on (job, instance, node) lvsd_node_state{state=~"online|standby"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has another configuration than {{ $labels.instance }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/file-differs.md

      - alert: LvsdReloadRefused
        expr: lvsd_config_last_reload_successful == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has refused the current configuration file."
          runbook: /usr/share/doc/lvsd/docs/runbooks/lvsd-refuses.md

      - alert: LvsdDrift
        expr: changes(lvsd_events_total{kind="drift_repaired"}[1h]) > 5
        labels: { severity: warning }
        annotations:
          summary: "Another program keeps changing what lvsd manages on {{ $labels.instance }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/table-changed.md

      - alert: LvsdChecksLate
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(lvsd_check_lateness_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Checks start late on {{ $labels.instance }}."
          runbook: /usr/share/doc/lvsd/docs/runbooks/checks-late.md

      - alert: LvsdCriticalProblems
        expr: min by (job) (lvsd_problems{severity="critical"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "All directors of {{ $labels.job }} report critical problems. `lvsd status` names them."
          runbook: /usr/share/doc/lvsd/docs/README.md

      - alert: LvsdProblems
        expr: sum by (job, instance) (lvsd_problems) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reported problems for an hour. `lvsd status` names them."
          runbook: /usr/share/doc/lvsd/docs/README.md
