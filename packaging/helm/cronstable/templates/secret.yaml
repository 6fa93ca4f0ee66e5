{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- /* An upgrade keeps the tokens of the installed release. */}}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace (include "cronstable.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata: {{- include "cronstable.metadata" . | nindent 2 }}
data:
  {{- range list "token" "view-token" }}
  {{ . }}: {{ get $installed . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
{{- end }}
