apiVersion: v1
kind: Service
metadata: {{- include "cronstable.metadata" . | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  # Live output is local to a replica, so a client must stay with one.
  sessionAffinity: ClientIP
  selector: {{- include "cronstable.selector" . | nindent 4 }}
  ports:
    - {name: http, port: {{ .Values.service.port }}, targetPort: http}
---
# Gives each pod a DNS name, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cronstable.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "cronstable.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "cronstable.selector" . | nindent 4 }}
  ports:
    - {name: gossip, port: 8443}
