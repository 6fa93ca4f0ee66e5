replicas: 3

# No image is published. Build one with the repository's Dockerfile and push it to your registry.
image:
  repository: cronstable
  tag: ""  # the default is the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The list `jobs` of a cronstable configuration. Changes are reloaded without a restart.
jobs: []
# Names of your own ConfigMaps with more YAML files or crontabs. File names must be unique across them.
existingConfigMaps: []
# All other sections of the configuration, such as defaults, state and notify. The chart sets web.listen.
config:
  # defaults: {timezone: Europe/Berlin}
  cluster:
    backend: kubernetes

# A volume for each pod at /var/lib/cronstable. A node keeps a file there, with which it notices a restored store.
# Turn it on if a job must not run twice. For an existing release, `helm get notes` has the steps.
persistence:
  enabled: false
  size: 1Gi
  storageClass: ""  # the default is that of your cluster

gossip:
  # For the gossip backend: a Secret with ca.crt, tls.crt and tls.key.
  tlsSecret: ""

auth:
  # Require a token for the API and the dashboard.
  enabled: true
  # A Secret with the key `token`, and `view-token` if the ServiceMonitor is enabled. By default both are generated.
  existingSecret: ""

serviceAccount:
  create: true
  name: ""
  annotations: {}
rbac:
  # Create the Roles for the kubernetes backend's Lease, for each kubernetesJob in these values, and for extraRules.
  create: true
  # Further namespaces in which kubernetesJob may create Jobs, for example for the jobs in existingConfigMaps.
  jobNamespaces: []
  # Further permissions in the release's namespace, for jobs that use the Kubernetes API.
  extraRules: []

service:
  type: ClusterIP
  port: 8080
# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Keep replicas on different nodes: preferred, required or none. affinity.podAntiAffinity overrides this.
antiAffinity: preferred
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# How long a stopping pod waits for its commands before it ends them. Kubernetes kills the pod 30 s later.
shutdownGraceSeconds: 110

startupProbe:
  httpGet: {path: /healthz, port: http}
  periodSeconds: 2
  failureThreshold: 60
livenessProbe:
  httpGet: {path: /healthz, port: http}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 5
  timeoutSeconds: 5

# These cover the daemon and the jobs that it runs.
resources:
  requests: {cpu: 50m, memory: 96Mi}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

env: []
envFrom: []
volumes: []
volumeMounts: []
