{{- /* The secrets that the job mounts may not exist before the installation, which restarts no pod. */}}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- if and $installed (include "highwater.runsHooks" .) (not .Values.skipSettingsCheck) }}
{{- $pod := printf "%s-0" .Release.Name }}
{{- $settings := include "highwater.settings" . | fromYaml }}
{{- if include "highwater.hasNodePorts" . }}
{{- $settings = include "highwater.outside" (list . $pod .Values.external.firstNodePort) | fromYaml | merge $settings }}
{{- end }}
{{- $cpu := (get .Values.resources (include "highwater.cpuResource" .) | default dict).cpu | default 1 }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-check
  annotations:
    helm.sh/hook: pre-upgrade
    # Before a node is drained.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "highwater.podLabels" (list . dict) }}
      annotations: {{ .Values.helperPodAnnotations | default dict | toJson }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      {{- include "highwater.account" . | nindent 6 }}
      affinity: {{ include "highwater.helperAffinity" . }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "highwater.container" . | nindent 10 }}
          args:
            - serve
            - --check
            - --node-id=1
            {{- include "highwater.arguments" (list . $settings) | trim | nindent 12 }}
          env:
            - {name: POD, value: {{ $pod }}}
            {{- include "highwater.imageDefaults" . | trim | nindent 12 }}
            - {name: HIGHWATER_CORES, value: "{{ include "highwater.number" $cpu | float64 | ceil }}"}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          # The check compares the node's memory budget with this limit, but uses little memory itself.
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {cpu: 1, memory: {{ toJson .Values.resources.limits.memory }}}
          volumeMounts:
            - {name: journal, mountPath: /var/lib/highwater-journal}
            {{- include "highwater.fileMounts" . | trim | nindent 12 }}
      volumes:
        # Stand-ins for the volumes of a node, which its settings and extraVolumeMounts may name.
        - {name: data, emptyDir: {}}
        - {name: config, emptyDir: {}}
        - {name: journal, emptyDir: {}}
        {{- include "highwater.fileVolumes" . | trim | nindent 8 }}
{{- end }}
