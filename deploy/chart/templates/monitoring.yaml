{{- with .Values.monitoring }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson .labels }}
spec:
  # The alerts expect the job "highwater".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "highwater.selector" $ | nindent 6 }}
  endpoints:
    - port: operations
      interval: {{ .interval }}
      # A pod's address changes with each restart.
      relabelings:
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_name]
          separator: /
          targetLabel: instance
      {{- if $.Values.security.enabled }}
      {{- $login := required "monitoring a secure cluster needs monitoring.loginSecret" .loginSecret }}
      scheme: https
      basicAuth:
        username: {name: {{ quote $login }}, key: username}
        password: {name: {{ quote $login }}, key: password}
      tlsConfig:
        serverName: {{ include "highwater.service" $ }}
        ca:
          secret: {{- include "highwater.authority" $ | nindent 12 }}
      {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson .labels }}
spec: {{- $.Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard
  labels: {grafana_dashboard: "1"}
data:
  highwater.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
