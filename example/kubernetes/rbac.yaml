# The service account and its only permissions: create, read, renew and watch one Lease.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cronstable
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cronstable
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [cronstable-leader]  # cluster.kubernetes.leaseName
    verbs: [get, update, watch]         # without watch a release is seen a retry period later
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]                     # Kubernetes cannot restrict this one to a name
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: cronstable
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: cronstable
subjects:
  - kind: ServiceAccount
    name: cronstable
