# Tests of the alerting rules: promtool test rules deploy/alerts.test.yml
# Each check lists all alerts that fire.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: all nodes die, while a router and another cluster live
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", instance="node"}'
        values: 1x4 0x90
      - series: 'kvorum_ready{job="kvorum", instance="node"}'
        values: 1x4 stale
      - series: 'up{job="kvorum", instance="router"}'
        values: 1x95
      - series: 'kvorum_router_ready{job="kvorum", instance="router"}'
        values: 1x9 0x85
      - series: 'kvorum_ready{job="kvorum-other", instance="other"}'
        values: 1x95
    promql_expr_test:
      - expr: &firing count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvorumUnreachable", job="kvorum"}', value: 1}
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="KvorumUnreachable", job="kvorum"}', value: 1}
          - {labels: '{alertname="KvorumRouterCutOff", job="kvorum"}', value: 1}

  - name: no target has ever answered
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", instance="node"}'
        values: 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="KvorumUnreachable", job="kvorum"}', value: 1}

  - name: service discovery drops all nodes
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", instance="node"}'
        values: 1x4 stale
      - series: 'kvorum_ready{job="kvorum", instance="node"}'
        values: 1x4 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvorumUnreachable", job="kvorum"}', value: 1}

  - name: one node is down, and one router of a job without nodes
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", instance="node-1"}'
        values: 0x5
      - series: 'kvorum_ready{job="kvorum", instance="node-2"}'
        values: 1x5
      - series: 'kvorum_fault{job="kvorum", instance="node-2", fault="node_down"}'
        values: 1x5
      - series: 'up{job="kvorum-routers", instance="router-1"}'
        values: 0x5
      - series: 'kvorum_router_ready{job="kvorum-routers", instance="router-2"}'
        values: 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="KvorumNodeDown", job="kvorum"}', value: 1}

  - name: a router answers UNKNOWN, and later a node
    interval: 1m
    input_series:
      - series: 'kvorum_router_commands_total{job="kvorum", instance="router", outcome="unknown"}'
        values: 0x4 1x20
      - series: 'kvorum_commands_total{job="kvorum", instance="node", outcome="unknown"}'
        values: 0x19 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="KvorumUnknownOutcomes", job="kvorum"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KvorumUnknownOutcomes", job="kvorum"}', value: 1}

  - name: a replica is behind for a minute, and later stays behind
    interval: 1m
    input_series:
      - series: 'kvorum_fault{job="kvorum", instance="node", fault="replica_behind"}'
        values: 1 1 0 0 1x5 0
    promql_expr_test:
      - expr: *firing
        eval_time: 90s
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvorumReplicaBehind", job="kvorum"}', value: 1}
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: a replica diverges on a node that has few descriptors left
    interval: 1m
    input_series:
      - series: 'kvorum_divergences_total{job="kvorum", instance="node"}'
        values: 0 0 1x5
      - series: 'process_open_fds{job="kvorum", instance="node"}'
        values: 900x7
      - series: 'process_max_fds{job="kvorum", instance="node"}'
        values: 1024x7
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvorumDivergence", job="kvorum"}', value: 1}
          - {labels: '{alertname="KvorumOpenFiles", job="kvorum"}', value: 1}
