{{/* The base name of all objects. A StatefulSet's name may have 52 characters. */}}
{{- define "cronstable.name" -}}
{{- $name := ternary .Release.Name (printf "%s-cronstable" .Release.Name) (contains "cronstable" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "cronstable.selector" -}}
app.kubernetes.io/name: cronstable
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "cronstable.labels" -}}
{{ include "cronstable.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "cronstable.metadata" -}}
name: {{ include "cronstable.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels: {{- include "cronstable.labels" . | nindent 2 }}
{{- end }}

{{- define "cronstable.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "cronstable.name" .) "default" .Values.serviceAccount.create) -}}
{{- end }}

{{- define "cronstable.tokenSecret" -}}
{{- .Values.auth.existingSecret | default (include "cronstable.name" .) -}}
{{- end }}

{{/* The cluster section: config.cluster, completed with the keys that depend on the release. */}}
{{- define "cronstable.cluster" -}}
{{- $name := include "cronstable.name" . -}}
{{- $given := .Values.config.cluster | default dict -}}
{{- $backend := required "config.cluster.backend is required: without it, every replica runs every job" $given.backend -}}
{{- $cluster := dict "nodeName" "${POD_NAME}" -}}
{{- if eq $backend "kubernetes" -}}
  {{- $_ := set $cluster "kubernetes" (dict "leaseName" $name "leaseNamespace" .Release.Namespace) -}}
{{- else if eq $backend "gossip" -}}
  {{- if not (or .Values.gossip.tlsSecret $given.tls) -}}
    {{- fail "the gossip backend needs gossip.tlsSecret, a Secret with ca.crt, tls.crt and tls.key" -}}
  {{- end -}}
  {{- if eq (int .Values.replicas) 2 -}}
    {{- fail "two gossip replicas cannot elect a leader: set replicas to 3 or 5" -}}
  {{- end -}}
  {{- $domain := printf "%s-peers.%s.svc" $name .Release.Namespace -}}
  {{- $peers := list -}}
  {{- range until (int .Values.replicas) -}}
    {{- $peers = append $peers (dict "host" (printf "%s-%d.%s:8443" $name . $domain)) -}}
  {{- end -}}
  {{- $tls := dict "ca" "/certs/ca.crt" "cert" "/certs/tls.crt" "key" "/certs/tls.key" -}}
  {{- /* A node drops itself from the peers if its name equals the host. */ -}}
  {{- $node := printf "${POD_NAME}.%s" $domain -}}
  {{- $cluster = dict "nodeName" $node "listen" "0.0.0.0:8443" "peers" $peers "tls" $tls "electLeader" true "interval" 5 -}}
{{- else if and (eq $backend "filesystem") (not .Values.volumeMounts) -}}
  {{- fail "the filesystem backend needs a ReadWriteMany volume: set volumes and volumeMounts" -}}
{{- end -}}
{{- mergeOverwrite $cluster (deepCopy $given) | toYaml -}}
{{- end }}

{{/* The web section: config.web, with the chart's listener and tokens added. */}}
{{- define "cronstable.web" -}}
{{- $web := deepCopy (.Values.config.web | default dict) -}}
{{- $_ := set $web "listen" ($web.listen | default (list "http://0.0.0.0:8080")) -}}
{{- if .Values.auth.enabled -}}
  {{- $admin := dict "label" "admin" "scopes" (list "view" "control") "fromFile" "/run/secrets/cronstable/token" -}}
  {{- $tokens := append ($web.authTokens | default list) $admin -}}
  {{- if .Values.serviceMonitor.enabled -}}
    {{- $viewer := dict "label" "prometheus" "scopes" (list "view") "fromFile" "/run/secrets/cronstable/view-token" -}}
    {{- $tokens = append $tokens $viewer -}}
  {{- end -}}
  {{- $_ := set $web "authTokens" $tokens -}}
{{- end -}}
{{- toYaml $web -}}
{{- end }}
