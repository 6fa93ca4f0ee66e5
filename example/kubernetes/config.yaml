# The configuration, one for all pods. A changed ConfigMap is reloaded without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: cronstable
data:
  cronstable.yaml: |
    cluster:
      backend: kubernetes
      nodeName: ${POD_NAME}
      kubernetes:
        leaseName: cronstable-leader  # in the namespace of the pod
        leaseDurationSeconds: 15      # a dead leader is replaced within 15 + 1.2 x 2 s
        renewDeadlineSeconds: 10
        retryPeriodSeconds: 2

    web:
      listen:
        - http://0.0.0.0:8080         # for the probes; a NetworkPolicy or authToken keeps others out

    jobs:
      - name: charge-cards
        command: /usr/local/bin/charge
        schedule: "0 * * * *"
        clusterPolicy: Leader         # claimed in the Lease, then started: at most once, and caught up after a handover
        concurrencyPolicy: Forbid

      - name: refresh-cache
        command: /usr/local/bin/refresh
        schedule: "*/5 * * * *"
        clusterPolicy: PreferLeader   # never skipped; may run twice while the apiserver is down

      - name: rotate-local-logs
        command: /usr/local/bin/rotate
        schedule: "@daily"
        clusterPolicy: EveryNode      # in each pod
