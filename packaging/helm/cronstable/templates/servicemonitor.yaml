{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "cronstable.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "cronstable.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "cronstable.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval | quote }}
      {{- if .Values.auth.enabled }}
      authorization:
        credentials:
          name: {{ include "cronstable.tokenSecret" . | quote }}
          key: view-token
      {{- end }}
{{- end }}
