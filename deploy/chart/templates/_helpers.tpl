{{- define "highwater.selector" -}}
app.kubernetes.io/name: highwater
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "highwater.service" }}{{ .Release.Name }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "highwater.port" }}{{ ternary 9094 9092 .Values.security.enabled }}{{ end }}
{{- define "highwater.cluster" }}{{ .Values.clusterName | default .Release.Namespace }}{{ end }}

{{- define "highwater.bootstrap" }}
{{- range $index := until (int (min 3 .Values.replicas)) }}
{{- if $index }},{{ end }}
{{- $.Release.Name }}-{{ $index }}.{{ include "highwater.service" $ }}:{{ include "highwater.port" $ }}
{{- end }}
{{- end }}

{{- /* What no upgrade may change, because restarted nodes would not understand the others. */}}
{{- define "highwater.identity" -}}
clusterName={{ include "highwater.cluster" . }} standalone={{ eq (int .Values.replicas) 1 }}
{{- with .Values.security }} security={{ .enabled }} certManager={{ .certManager.enabled }}{{ end }}
{{- end }}

{{- /* The replicas of the installed release, which `kubectl scale` does not change. */}}
{{- define "highwater.installedReplicas" }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- dig "metadata" "annotations" "highwater/replicas" .Values.replicas $installed }}
{{- end }}

{{- /* The secret and key with the CA that clients trust. */}}
{{- define "highwater.authority" -}}
name: {{ .Release.Name }}-{{ ternary "0-server" "0" .Values.security.certManager.enabled }}
key: {{ ternary "ca.crt" "ca.pem" .Values.security.certManager.enabled }}
{{- end }}

{{- define "highwater.pod" -}}
# The service would become variables that begin with HIGHWATER_, as the node's settings do.
enableServiceLinks: false
automountServiceAccountToken: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
{{- range $key, $value := pick .Values "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {{ toJson .Values.seccompProfile }}
{{- end }}

{{- define "highwater.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}
