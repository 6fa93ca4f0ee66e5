id: backend-without-plugin
source: house rule
kind: config
like: unknown-job-key
input:
  files:
    cronstable.yaml: |
      cluster:
        backend: etcd
        etcd:
          endpoints:
            - https://etcd-0:2379
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: cluster.backend
    line: 2
  says:
  - /plugins/cronstable-etcd
  never_says:
  - unknown key
why: The error names the missing plugin instead of an unknown key.
