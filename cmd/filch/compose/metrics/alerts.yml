# Alerts for a filch cluster, for rule_files of Prometheus. They expect one scrape job for each cluster.
# A failed task is its user's business and no alert; a node at which tasks fail is one.
groups:
  - name: filch
    rules:
      - alert: FilchNodeLost
        # Every member counts the lost one: this is one alert for the cluster, also if Prometheus does not scrape that node.
        expr: max by (job) (filch_peers{state="failed"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} disappeared without shutting down"
          description: "Run filch top to see the lost nodes and their jobs."

      - alert: FilchNodeNotScraped
        expr: up == 0 and on (job, instance) max_over_time(filch_build_info[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "filch nodes shows whether the other nodes can reach it."

      - alert: FilchNodeRestartsOften
        expr: changes(filch_node_incarnation[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in half an hour"
          description: "Read the node's log. After three crashes, its jobs are paused when it restarts."

      - alert: FilchTasksFailAtOneNode
        # More than half of at least 20 attempts fail there, while nine in ten succeed at another node.
        expr: >-
          sum by (job, instance) (increase(filch_executed_tasks_total{state="failed"}[15m]))
          / (sum by (job, instance) (increase(filch_executed_tasks_total[15m])) >= 20) > 0.5
          and on (job) count by (job) (sum by (job, instance) (increase(filch_executed_tasks_total{state="done"}[15m]))
          / sum by (job, instance) (increase(filch_executed_tasks_total[15m])) > 0.9)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the attempts at {{ $labels.instance }} fail"
          description: "filch jobs --all --state failed shows why; filch cordon keeps work away from the node."

      - alert: FilchDiskAlmostFull
        expr: filch_disk_free_bytes / filch_disk_size_bytes < 0.05 and filch_disk_free_bytes < 20 * 1024^3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.disk }} disk of {{ $labels.instance }} is free"
          description: "Jobs start no tasks while their home node has no disk space for their records."

      - alert: FilchDiskFillsUp
        expr: predict_linear(filch_disk_free_bytes[1h], 6 * 3600) < 0 and filch_disk_free_bytes / filch_disk_size_bytes < 0.3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.disk }} disk of {{ $labels.instance }} will be full within six hours"
          description: "filch history NODE --since 1h shows which tasks ran on the node."

      - alert: FilchMemoryAlmostFull
        expr: filch_machine_memory_used_bytes / (filch_machine_memory_used_bytes + filch_machine_memory_free_bytes) > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the memory of {{ $labels.instance }} is in use"
          description: "filch top shows the commands that use the most memory; limit them with --mem."

      - alert: FilchJobsNeedAUser
        # A job that waits for its time (--at) is not among them.
        expr: filch_jobs{state=~"paused|stuck|cut off"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.instance }} are {{ $labels.state }}"
          description: "filch jobs --home NODE shows the reason and the remedy."

      - alert: FilchNodeSlow
        expr: filch_speed_ratio > 0 and filch_speed_ratio < 0.5
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the speed of the other nodes"
          description: "Run filch doctor on that machine, and check it for other load."
