{{- define "highwater.selector" -}}
app.kubernetes.io/name: highwater
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "highwater.service" }}{{ .Release.Name }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "highwater.port" }}{{ ternary 9094 9092 .Values.security.enabled }}{{ end }}
{{- define "highwater.cluster" }}{{ .Values.clusterName | default .Release.Namespace }}{{ end }}

{{- define "highwater.bootstrap" }}
{{- range $index := until (int (min 3 (include "highwater.replicas" .))) }}
{{- if $index }},{{ end }}
{{- $.Release.Name }}-{{ $index }}.{{ include "highwater.service" $ }}:{{ include "highwater.port" $ }}
{{- end }}
{{- end }}

{{- /* What no upgrade may change, because restarted nodes would not understand the others. */}}
{{- define "highwater.identity" -}}
clusterName={{ include "highwater.cluster" . }} standalone={{ eq (int (include "highwater.replicas" .)) 1 }}
{{- with .Values.security }} security={{ .enabled }} certManager={{ .certManager.enabled }}{{ end }}
{{- end }}

{{- /* The secret and key with the CA that clients trust. */}}
{{- define "highwater.authority" -}}
name: {{ .Release.Name }}-{{ ternary "0-server" "0" .Values.security.certManager.enabled }}
key: {{ ternary "ca.crt" "ca.pem" .Values.security.certManager.enabled }}
{{- end }}
