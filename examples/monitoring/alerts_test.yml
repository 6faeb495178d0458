# Tests of the rules, for `promtool test rules`. `.ci/alerts` runs them.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy volume and standby raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: 1x90}
      - {series: 'up{job="other", instance="c"}', values: 0x90}
      - {series: 'quorate_status{job="quorate", instance="a"}', values: 0x90}
      - {series: 'quorate_writer{job="quorate", instance="a"}', values: 1x90}
      - {series: 'quorate_standby{job="quorate", instance="a"}', values: 0x90}
      - {series: 'quorate_slots_whole{job="quorate", instance="a"}', values: 6x90}
      - {series: 'quorate_condition{job="quorate", instance="a", name="mount_full"}', values: 0x90}
      - {series: 'quorate_writer{job="quorate", instance="b"}', values: 1x90}
      - {series: 'quorate_standby{job="quorate", instance="b"}', values: 1x90}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 80m, exp_samples: []}

  - name: the alert for a missing writer keeps firing when two disks are lost
    interval: 1m
    input_series:
      - {series: 'quorate_status{job="quorate", instance="a"}', values: 0x9 2x10}
      - {series: 'quorate_writer{job="quorate", instance="a"}', values: 0x20}
      - {series: 'quorate_condition{job="quorate", instance="a", name="volume_unreadable"}', values: 0x9 1x10}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="QuorateNoWriter"}', value: 1}]
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorateNoWriter"}', value: 1}
          - {labels: '{alertname="QuorateVolumeUnreadable"}', value: 1}

  - name: a dead standby is not a missing writer
    interval: 1m
    input_series:
      - {series: 'quorate_status{job="quorate", instance="b"}', values: 1x10}
      - {series: 'quorate_writer{job="quorate", instance="b"}', values: 0x10}
      - {series: 'quorate_standby{job="quorate", instance="b"}', values: 1x10}
      - {series: 'quorate_condition{job="quorate", instance="b", name="standby_stopped"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="QuorateStandbyStopped"}', value: 1}]}

  - name: repair after a kill raises no alert, and a hung writer does until it resumes
    interval: 1m
    input_series:
      - {series: 'quorate_status{job="quorate", instance="a"}', values: 1x9 2x9 0x10}
      - {series: 'quorate_condition{job="quorate", instance="a", name="copies_incomplete"}', values: 1x9 0x20}
      - {series: 'quorate_condition{job="quorate", instance="a", name="writer_silent"}', values: 0x9 1x9 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="QuorateWriterSilent"}', value: 1}]}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  - name: an exporter that dies, and one that never ran
    interval: 1m
    input_series:
      - {series: 'up{job="databases", instance="a"}', values: 1x4 0x60}
      - {series: 'quorate_status{job="databases", instance="a"}', values: 0x4 stale}
      - {series: 'up{job="quorate", instance="b"}', values: 0x65}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="QuorateExporterDown"}', value: 1}]}
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="QuorateExporterDown"}', value: 2}
          - {labels: '{alertname="QuorateNoMetrics"}', value: 1}
