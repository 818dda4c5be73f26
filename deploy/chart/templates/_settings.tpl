{{- /* The node keys that the chart sets. Kubernetes replaces $(POD). */}}
{{- define "highwater.settings" }}
{{- $name := .Release.Name }}
{{- $host := printf "$(POD).%s" (include "highwater.service" .) }}
ops_hosts: {{ include "highwater.service" . }}
{{- if gt (int .Values.replicas) 1 }}
cluster_name: {{ include "highwater.cluster" . | quote }}
seeds: {{ $name }}-0.{{ $name }},{{ $name }}-1.{{ $name }},{{ $name }}-2.{{ $name }}
peer_address: $(POD).{{ $name }}
{{- end }}
{{- if .Values.security.enabled }}
{{- $key := ternary "key" "pem" .Values.security.certManager.enabled }}
tls_cert_file: /etc/secrets/$(POD)/server.pem
tls_key_file: /etc/secrets/$(POD)/server.{{ $key }}
peer_tls: require
peer_cert_file: /etc/secrets/$(POD)/peer.pem
peer_key_file: /etc/secrets/$(POD)/peer.{{ $key }}
peer_ca_file: /etc/secrets/$(POD)/peer-ca.pem
peer_secret_file: /etc/secrets/peer.secret
first_user_file: /etc/secrets/first-user.json
authorization_mode: enforce
super_users: User:{{ .Values.security.admin }}
ops_tls: true
ops_login: true
listener.SECURE.address: 0.0.0.0:9094
listener.SECURE.advertised: {{ $host }}
listener.SECURE.protocol: SASL_SSL
{{- else }}
advertised: {{ $host }}:9092
{{- end }}
{{- with .Values.external }}
{{- if .enabled }}
listener.OUTSIDE.address: 0.0.0.0:9095
listener.OUTSIDE.advertised: $(POD).{{ required "external.enabled needs external.domain" .domain }}:{{ .port }}
listener.OUTSIDE.protocol: SASL_SSL
{{- end }}
{{- end }}
{{- end }}

{{- /* The files below /etc/secrets. Those of future nodes are optional, so growing restarts no pod. */}}
{{- define "highwater.secrets" }}
{{- $managed := .Values.security.certManager.enabled }}
- secret:
    name: {{ .Release.Name }}-{{ ternary "admin" "0" $managed }}
    items: [{key: peer.secret, path: peer.secret}, {key: first-user.json, path: first-user.json}]
{{- range $index := until (int .Values.replicasMax) }}
{{- $pod := printf "%s-%d" $.Release.Name $index }}
{{- $optional := ge $index (int (min 3 $.Values.replicas)) }}
{{- if $managed }}
{{- range list "server" "peer" }}
- secret:
    name: {{ $pod }}-{{ . }}
    optional: {{ $optional }}
    items:
      - {key: tls.crt, path: {{ $pod }}/{{ . }}.pem}
      - {key: tls.key, path: {{ $pod }}/{{ . }}.key}
      - {key: ca.crt, path: {{ $pod }}/{{ . }}-ca.pem}
{{- end }}
{{- else }}
- secret:
    name: {{ $pod }}
    optional: {{ $optional }}
    items:
      {{- range list "server.pem" "peer.pem" "peer-ca.pem" }}
      - {key: {{ . }}, path: {{ $pod }}/{{ . }}}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
