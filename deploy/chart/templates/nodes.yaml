{{- $selector := include "highwater.selector" . | fromYaml | toJson }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.security.enabled }}
{{- $settings := mergeOverwrite (include "highwater.settings" . | fromYaml) .Values.config }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ $selector }}
  annotations:
    highwater/identity: {{ include "highwater.identity" . }}
    highwater/replicas: {{ quote .Values.replicas }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  # The seeds found the cluster together. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 300
      {{- if .Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $selector }}
      {{- end }}
      {{- if .Values.racks.fromZones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{ $selector }}
      {{- end }}
      containers:
        - name: highwater
          {{- include "highwater.container" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/highwater/$(POD).toml
            {{- range $key, $value := $settings }}
            - {{ ternary $value (toJson $value) (kindIs "string" $value) | printf "--set=%s=%s" $key | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: HIGHWATER_CORES
              valueFrom: {resourceFieldRef: {resource: limits.cpu}}
            {{- if .Values.racks.fromZones }}
            - name: HIGHWATER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.racks.podLabel }}']"}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: {{ include "highwater.port" . }}}
            - {name: peers, containerPort: 9093}
            - {name: gossip, containerPort: 9093, protocol: UDP}
            - {name: operations, containerPort: 9644}
          resources: {{ toJson .Values.resources }}
          # An hour for recovery, which has to end before the other two probes begin.
          startupProbe:
            httpGet: {path: /ready, port: operations, scheme: {{ $scheme }}}
            periodSeconds: 1
            failureThreshold: 3600
          # Updates and evictions wait until the previous node has caught up.
          readinessProbe:
            httpGet: {path: /in-sync, port: operations, scheme: {{ $scheme }}}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /health, port: operations, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - {name: data, mountPath: /var/lib/highwater}
            - {name: config, mountPath: /etc/highwater, readOnly: true}
            {{- if .Values.security.enabled }}
            - {name: secrets, mountPath: /etc/secrets, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- if .Values.security.enabled }}
        - name: secrets
          projected:
            defaultMode: 0440
            sources: {{- include "highwater.secrets" . | trim | nindent 14 }}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
