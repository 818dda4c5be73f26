{{- $selector := include "highwater.selector" . | fromYaml | toJson }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.security.enabled }}
{{- $volumes := include "highwater.volumes" . | fromJson }}
{{- $annotations := deepCopy .Values.podAnnotations }}
{{- if include "highwater.hasNodePorts" . }}
{{- /* The address is in each pod's file, and a change of it has to restart the pods too. */}}
{{- $_ := set $annotations "highwater/outside" (printf "%s:%v" .Values.external.domain .Values.external.firstNodePort) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ $selector }}
  annotations:
    highwater/identity: {{ include "highwater.identity" . }}
    highwater/access: {{ include "highwater.access" . | quote }}
    highwater/replicas: {{ include "highwater.replicas" . | quote }}
    {{- range $name, $volume := $volumes }}
    highwater/size-{{ $name }}: {{ $volume.size }}
    {{- end }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ include "highwater.replicas" . }}
  # The seeds found the cluster together.
  podManagementPolicy: Parallel
  # The updater restarts the pods, because a rolling update would stop one while another is down.
  updateStrategy:
    type: OnDelete
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ include "highwater.podLabels" (list . (fromJson $selector)) }}
      annotations: {{ toJson $annotations }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      {{- include "highwater.account" . | nindent 6 }}
      terminationGracePeriodSeconds: 300
      affinity: {{ include "highwater.affinity" . }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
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
            {{- include "highwater.arguments" (list . (include "highwater.settings" . | fromYaml)) | trim | nindent 12 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "highwater.imageDefaults" . | trim | nindent 12 }}
            - name: HIGHWATER_CORES
              valueFrom: {resourceFieldRef: {resource: {{ include "highwater.cpuResource" . }}.cpu}}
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
          resources: {{ include "highwater.resources" . }}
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
            {{- if $volumes.journal }}
            - {name: journal, mountPath: /var/lib/highwater-journal}
            {{- end }}
            {{- include "highwater.fileMounts" . | trim | nindent 12 }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- include "highwater.fileVolumes" . | trim | nindent 8 }}
  volumeClaimTemplates:
    {{- range $name, $volume := $volumes }}
    - metadata:
        name: {{ $name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $volume.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $volume.templateSize }}}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
