{{- $config := deepCopy .Values.config }}
{{- $_ := set $config "cluster" (include "cronstable.cluster" . | fromYaml) }}
{{- $_ := set $config "web" (include "cronstable.web" . | fromYaml) }}
{{- with concat ($config.jobs | default list) (.Values.jobs | default list) }}
{{- $_ := set $config "jobs" . }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "cronstable.metadata" . | nindent 2 }}
data:
  00-chart.yaml: |
    {{- toYaml $config | nindent 4 }}
