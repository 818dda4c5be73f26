{{- $name := .Release.Name }}
{{- $clients := (include "highwater.access" . | fromJson).clients }}
{{- $isCluster := gt (int (include "highwater.replicas" .)) 1 }}
{{- $kind := kindIs "slice" $clients | ternary "list" (toString $clients) }}
{{- $nodes := dict "matchLabels" (include "highwater.selector" . | fromYaml) }}
{{- /* A standalone node has no peer port, so a policy for all clients would close nothing. */}}
{{- if and (include "highwater.hasPolicy" .) (or $isCluster (ne $kind "all")) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-nodes
spec:
  podSelector: {{ toJson $nodes }}
  policyTypes: [Ingress]
  # Kubernetes always admits the kubelet's probes and `kubectl port-forward`.
  ingress:
    - from:
        - podSelector: {{ toJson $nodes }}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: highwater-updater
              app.kubernetes.io/instance: {{ quote $name }}
      ports: [{port: 9644}]
    # Kubernetes sets this label, so the jobs of an earlier chart have it in a rollback too.
    - from:
        - podSelector:
            matchExpressions:
              - {key: batch.kubernetes.io/job-name, operator: In, values: [{{ $name }}-drain, {{ $name }}-remove]}
      ports: [{port: {{ include "highwater.port" . }}}]
    {{- if ne $kind "none" }}
    # Every port but that of the peers. The single ports are for network plugins that ignore endPort.
    - ports:
        - {port: {{ include "highwater.port" . }}}
        - {port: 9644}
        - {port: 1, endPort: {{ ternary 9092 9093 $isCluster }}}
        - {port: 9094, endPort: 65535}
      {{- if eq $kind "namespace" }}
      from: [{podSelector: {}}]
      {{- else if eq $kind "list" }}
      from: {{ toJson $clients }}
      {{- end }}
    {{- if .Values.external.enabled }}
    # A load balancer may hide the client's address, so external.sourceRanges applies there.
    - ports: [{port: 9095}]
    {{- end }}
    {{- end }}
    {{- if and .Values.monitoring.enabled .Values.monitoring.namespace }}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ quote .Values.monitoring.namespace }}}
      ports: [{port: 9644}]
    {{- else if and .Values.monitoring.enabled (has $kind (list "namespace" "list")) }}
    {{- fail "the network policy admits only some clients, so Prometheus could not reach the nodes; set monitoring.namespace to its namespace" }}
    {{- end }}
{{- end }}
