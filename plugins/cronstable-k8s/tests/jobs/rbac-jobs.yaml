# The permissions with which the tests run jobs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cronstable-jobs
rules:
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [create, get, list, watch, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, delete]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: cronstable-jobs
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: cronstable-jobs
subjects:
  - kind: ServiceAccount
    name: cronstable  # add `namespace` if the daemons run in another one
