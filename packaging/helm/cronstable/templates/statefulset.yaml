{{- $name := include "cronstable.name" . }}
{{- $selector := include "cronstable.selector" . | fromYaml }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
{{- $preferred := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) }}
{{- $affinity := deepCopy .Values.affinity }}
{{- if and (ne .Values.antiAffinity "none") (not (hasKey $affinity "podAntiAffinity")) }}
{{- $_ := set $affinity "podAntiAffinity" (ternary $required $preferred (eq .Values.antiAffinity "required")) }}
{{- end }}
{{- $tag := .Values.image.tag | default .Chart.AppVersion }}
{{- /* With --reuse-values, the values of an older chart lack this key. */}}
{{- $persistence := .Values.persistence | default dict }}
# Stable pod names let gossip list its peers, and let a restarted node find its own state records.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "cronstable.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: Parallel
  # Gives gossip peers two rounds to see a new pod before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $selector .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      serviceAccountName: {{ include "cronstable.serviceAccount" . | quote }}
      # Service links would add variables named CRONSTABLE_*.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.shutdownGraceSeconds 30 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity: {{- toYaml $affinity | nindent 8 }}
      {{- pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" | toYaml | nindent 6 }}
      containers:
        - name: cronstable
          image: "{{ .Values.image.repository }}:{{ ternary $tag (int64 $tag) (kindIs "string" $tag) }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [-c, /etc/cronstable.d, --shutdown-grace, "{{ int .Values.shutdownGraceSeconds }}"]
          ports:
            - {name: http, containerPort: 8080}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: CRONSTABLE_K8S_DEPLOYMENT_ID, value: "{{ .Release.Namespace }}/{{ $name }}"}
            # An older image ignores the variable, but would refuse the option --keep-going.
            - {name: CRONSTABLE_KEEP_GOING, value: "1"}
            {{- if $persistence.enabled }}
            - {name: STATE_DIRECTORY, value: /var/lib/cronstable}
            {{- end }}
            {{- if .Values.auth.enabled }}
            - {name: CRONSTABLE_TOKEN_FILE, value: /run/secrets/cronstable/token}
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- pick .Values "envFrom" "resources" "securityContext" "startupProbe" "livenessProbe" "readinessProbe" | toYaml | nindent 10 }}
          volumeMounts:
            # A mount with subPath would never be updated.
            - {name: config, mountPath: /etc/cronstable.d, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $persistence.enabled }}
            - {name: node, mountPath: /var/lib/cronstable}
            {{- end }}
            {{- if .Values.auth.enabled }}
            - {name: token, mountPath: /run/secrets/cronstable, readOnly: true}
            {{- end }}
            {{- if .Values.gossip.tlsSecret }}
            - {name: gossip-tls, mountPath: /certs, readOnly: true}
            {{- end }}
            {{- with .Values.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          projected:
            sources:
              {{- range prepend .Values.existingConfigMaps $name }}
              - configMap: {name: {{ quote . }}}
              {{- end }}
        - {name: tmp, emptyDir: {}}
        {{- if .Values.auth.enabled }}
        - name: token
          secret: {secretName: {{ include "cronstable.tokenSecret" . | quote }}}
        {{- end }}
        {{- with .Values.gossip.tlsSecret }}
        - name: gossip-tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with .Values.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $persistence.enabled }}
  volumeClaimTemplates:
    - metadata: {name: node}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ $persistence.size | default "1Gi" | quote }}}
        {{- with $persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
