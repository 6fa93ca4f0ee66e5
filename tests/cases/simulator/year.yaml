# The jobs of a small shop, used for the simulated years.
cluster:
  backend: filesystem
  filesystem: {path: /mnt/shared/cronstable}
jobs:
  - name: sync
    command: /usr/local/bin/sync
    schedule: "*/30 * * * *"
    concurrencyPolicy: Forbid
  - name: invoices
    command: /usr/local/bin/invoices
    schedule: "0 * * * *"
    onFailure: {retry: {maximumRetries: 3, initialDelay: 30, backoffMultiplier: 2, maximumDelay: 300}}
    onUnfinishedClaim: rerun
  - name: cache
    command: /usr/local/bin/cache
    schedule: "30 */2 * * *"
    clusterPolicy: PreferLeader
  - name: queue
    command: /usr/local/bin/queue
    schedule: "*/5 6-7 * * 1-5"
    concurrencyPolicy: Queue
  - name: minutely
    command: /usr/local/bin/minutely
    schedule: "* 9 * * 1"
  - name: backup
    command: /usr/local/bin/backup
    schedule: "30 2 * * *"
    timezone: Europe/Berlin
    concurrencyPolicy: Replace
    onFailure: {retry: {maximumRetries: 2, initialDelay: 60, backoffMultiplier: 2, maximumDelay: 300}}
  - name: report
    command: /usr/local/bin/report
    schedule: "0 4 1 * *"
    timezone: Europe/Berlin
  - name: rotate
    command: /usr/local/bin/rotate
    schedule: "0 0 * * *"
    clusterPolicy: EveryNode
