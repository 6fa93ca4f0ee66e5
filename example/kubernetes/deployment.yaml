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
---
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
        - http://0.0.0.0:8080         # other pods may only read the state; `kubectl port-forward` may do all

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
        timezone: UTC
        clusterPolicy: EveryNode      # in each pod
---
# Three replicas with generated names: one leader and two followers.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cronstable
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: cronstable
  strategy:
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cronstable
    spec:
      serviceAccountName: cronstable
      terminationGracePeriodSeconds: 120  # must exceed --shutdown-grace; the lease is released at once
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cronstable
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: cronstable
          image: cronstable:example       # built from the repository's Dockerfile, plus your programs
          args: ["-c", "/etc/cronstable/cronstable.yaml", "--shutdown-grace", "110"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 50m, memory: 96Mi}
            limits: {memory: 512Mi}       # of the daemon and of the jobs that it runs
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/cronstable
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: config
          configMap:
            name: cronstable
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cronstable
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cronstable
