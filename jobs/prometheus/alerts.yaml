# Every file in this folder is a rule file of Prometheus. Nomad's label `job` is `exported_job` here.
groups:
  - name: drover
    rules:
      - alert: TargetDown
        expr: up == 0
        for: 10m
        labels:
          severity: routine
        annotations:
          summary: Prometheus can't scrape {{ $labels.job }} at {{ $labels.instance }}.
          runbook_url: docs/alarms.md#target-down

      - alert: TargetsMissing
        expr: absent(up{job="nomad"}) or absent(up{job="nomad-client"}) or absent(up{job="consul"})
        for: 10m
        labels:
          severity: routine
        annotations:
          summary: Prometheus finds no {{ $labels.job }} in Consul's catalog.
          runbook_url: docs/alarms.md#targets-missing

      - alert: ServersUnhealthy
        expr: max by (job) ({__name__=~"(nomad_nomad|consul|vault)_autopilot_healthy"}) == 0
        for: 10m
        labels:
          severity: urgent
        annotations:
          summary: Autopilot reports an unhealthy server of {{ $labels.job }}.
          runbook_url: docs/alarms.md#servers-unhealthy

      - alert: VaultSealed
        # A sealed Vault reports 0 for two minutes, and then drops the gauge.
        expr: up{job="vault"} == 1 unless on (node) vault_core_unsealed == 1
        for: 5m
        labels:
          severity: urgent
        annotations:
          summary: Vault on {{ $labels.node }} is sealed.
          runbook_url: docs/alarms.md#vault-sealed

      - alert: HostDiskFull
        expr: max by (node) (nomad_client_host_disk_used_percent or consul_host_disk_used_percent) > 90
        for: 10m
        labels:
          severity: routine
        annotations:
          summary: A disk of {{ $labels.node }} is more than 90% full.
          runbook_url: docs/alarms.md#host-disk-full

      - alert: HostMemoryLow
        expr: max by (node) (100 * (1 - nomad_client_host_memory_available / nomad_client_host_memory_total) or consul_host_memory_used_percent) > 95
        for: 10m
        labels:
          severity: routine
        annotations:
          summary: Node {{ $labels.node }} uses more than 95% of its memory.
          runbook_url: docs/alarms.md#host-memory-low

      - alert: JobNotPlaced
        expr: max by (namespace, exported_job) (nomad_nomad_job_summary_queued) > 0
        for: 15m
        labels:
          severity: routine
          # The alarm job-waiting reports the same, and leaves out the jobs with mayBeDown.
          drover_notify: "false"
        annotations:
          summary: Job {{ $labels.exported_job }} in namespace {{ $labels.namespace }} waits for a node.
          runbook_url: docs/alarms.md#job-not-placed

      - alert: TaskRestarting
        expr: >-
          count by (namespace, exported_job) (
          changes(nomad_client_allocs_restart[10m]) > 0
          or count_over_time(nomad_client_allocs_restart[10m]) unless nomad_client_allocs_restart offset 10m)
        for: 20m
        labels:
          severity: routine
        annotations:
          summary: Tasks of job {{ $labels.exported_job }} in namespace {{ $labels.namespace }} keep restarting.
          runbook_url: docs/alarms.md#task-restarting

      - alert: TaskOutOfMemory
        # Nomad drops the counter a minute after a kill. The runs of a periodic or parameterized job count as their parent.
        expr: >-
          count by (namespace, exported_job, task) (
          label_replace(max_over_time(nomad_client_allocs_oom_killed[3h]) > 0, "exported_job", "$1", "parent_id", "(.+)"))
        labels:
          severity: routine
        annotations:
          summary: Task {{ $labels.task }} of job {{ $labels.exported_job }} in namespace {{ $labels.namespace }} was killed for lack of memory.
          runbook_url: docs/alarms.md#task-out-of-memory

      - alert: PeriodicJobFailed
        # A run has failed and is not being repeated, and no run that Nomad still knows has completed. A parameterized job needs
        # three such runs, since one may have had bad input. It may have thousands of earlier runs, so the last hour counts, too.
        expr: >-
          ((count by (namespace, parent_id, task_group) (nomad_nomad_job_summary_failed{periodic_id!=""} > 0
          unless nomad_nomad_job_summary_running + nomad_nomad_job_summary_starting > 0)
          or count by (namespace, parent_id, task_group) (nomad_nomad_job_summary_failed{dispatch_id!=""} > 0
          unless nomad_nomad_job_summary_running + nomad_nomad_job_summary_starting > 0) > 2)
          unless on (namespace, parent_id, task_group) nomad_nomad_job_summary_complete > 0)
          or
          (count by (namespace, parent_id, task_group) (nomad_nomad_job_summary_failed{dispatch_id!=""} > 0
          unless nomad_nomad_job_summary_running + nomad_nomad_job_summary_starting > 0
          unless on (namespace, exported_job, task_group) nomad_nomad_job_summary_failed offset 1h > 0) > 2
          unless on (namespace, parent_id, task_group) (nomad_nomad_job_summary_complete > 0
          unless on (namespace, exported_job, task_group) nomad_nomad_job_summary_complete offset 1h > 0))
        for: 5m
        labels:
          severity: routine
        annotations:
          summary: The recent runs of job {{ $labels.parent_id }} in namespace {{ $labels.namespace }} have failed. This alert also ends when they are no longer recent.
          runbook_url: docs/alarms.md#periodic-job-failed

      - alert: ServiceErrors
        expr: sum by (service) (rate(traefik_service_requests_total{code=~"5.."}[5m])) / sum by (service) (rate(traefik_service_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: urgent
        annotations:
          summary: More than 5% of the requests to {{ $labels.service }} fail.
          runbook_url: docs/alarms.md#service-errors
