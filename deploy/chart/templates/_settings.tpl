{{- /* The node keys that the chart sets. Kubernetes replaces $(POD). */}}
{{- define "highwater.settings" }}
{{- $name := .Release.Name }}
{{- $host := printf "$(POD).%s" (include "highwater.service" .) }}
ops_hosts: {{ include "highwater.service" . }}
{{- if gt (int (include "highwater.replicas" .)) 1 }}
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
listener.SECURE.address: {{ include "highwater.everywhere" (list . 9094) }}
listener.SECURE.advertised: {{ $host }}
listener.SECURE.protocol: SASL_SSL
{{- else }}
advertised: {{ $host }}:9092
{{- if include "highwater.addsOnlyPlaintext" . }}
listen: {{ include "highwater.everywhere" (list . 9092) }}
{{- end }}
{{- end }}
{{- if hasKey (include "highwater.volumes" . | fromJson) "journal" }}
journal_dir: /var/lib/highwater-journal
{{- end }}
{{- if and .Values.external.enabled (not (include "highwater.hasNodePorts" .)) }}
{{ include "highwater.outside" (list . "$(POD)" .Values.external.port) }}
{{- end }}
{{- end }}

{{- /*
A port on all addresses of a pod, in quotes. It takes the context and the port. [::] accepts IPv4 too, but a
kernel without IPv6 rejects it. The pod's own address would shut out `kubectl port-forward`.
*/}}
{{- define "highwater.everywhere" }}
{{- $host := eq (include "highwater.ipFamily" (first .)) "IPv6" | ternary "[::]" "0.0.0.0" }}
{{- printf "%s:%d" $host (last .) | quote }}
{{- end }}

{{- /* The variables that replace defaults of the image. They rank below all settings. */}}
{{- define "highwater.imageDefaults" }}
# Each pod has a file of its own, so commands in the pod must not expect the image's.
- {name: HIGHWATER_IMAGE_CONFIG, value: ""}
{{- if eq (include "highwater.ipFamily" .) "IPv6" }}
- {name: HIGHWATER_IMAGE_LISTEN, value: {{ include "highwater.everywhere" (list . 9092) }}}
- {name: HIGHWATER_IMAGE_OPS_LISTEN, value: {{ include "highwater.everywhere" (list . 9644) }}}
{{- end }}
{{- end }}

{{- /*
Not empty if the values add listeners, and all of them are as open as port 9092. A named listener turns
that port off, but the service and the jobs use it.
*/}}
{{- define "highwater.addsOnlyPlaintext" }}
{{- $own := include "highwater.settingsWith" (list . dict) | fromJson }}
{{- $protocols := list }}
{{- range $key, $setting := $own }}
{{- if regexMatch "^listener_.+_protocol$" $key }}
{{- $protocols = append $protocols (upper $setting.value) }}
{{- end }}
{{- end }}
{{- if and $protocols (not (without $protocols "PLAINTEXT")) (not (pick $own "listen" "listener_plaintext_protocol")) }}true{{ end }}
{{- end }}

{{- /* Not empty if each pod advertises a port of its own, which the pods' one template cannot express. */}}
{{- define "highwater.hasNodePorts" }}
{{- if and .Values.external.enabled .Values.external.firstNodePort }}true{{ end }}
{{- end }}

{{- /* The keys of the listener for clients outside. It takes the context, the pod's name and its port. */}}
{{- define "highwater.outside" }}
{{- $domain := required "external.enabled needs external.domain" (first .).Values.external.domain -}}
listener.OUTSIDE.address: {{ include "highwater.everywhere" (list (first .) 9095) }}
listener.OUTSIDE.advertised: {{ index . 1 }}.{{ $domain }}:{{ index . 2 }}
listener.OUTSIDE.protocol: SASL_SSL
{{- end }}

{{- /* The `--set` arguments of a node. It takes the context, and the chart's keys, which `config` overrides. */}}
{{- define "highwater.arguments" }}
{{- $settings := last . }}
{{- range $key, $value := (first .).Values.config }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- range $key, $value := $settings }}
- {{ include "highwater.value" (list $key $value) | printf "--set=%s=%s" $key | quote }}
{{- end }}
{{- end }}

{{- /* The text that the user wrote for a key's value, before Helm parsed it. It takes the key and the value. */}}
{{- define "highwater.value" }}
{{- $key := first . }}
{{- $value := last . }}
{{- $takesOff := has $key (list "authorization_mode" "balancer_mode" "healing_mode" "log_level" "ops_console" "peer_tls") }}
{{- if kindIs "string" $value }}
{{- $value }}
{{- else if and (kindIs "bool" $value) $takesOff }}
{{- /* Helm reads the words on and off as booleans. */}}
{{- ternary "on" "off" $value }}
{{- else if not (kindIs "float64" $value) }}
{{- toJson $value }}
{{- else if eq $value 0x1p63 }}
{{- /* Helm reads numbers as floats, and so rounds the largest integer up. */}}
{{- "9223372036854775807" }}
{{- else if or (ge $value 0x1p53) (le $value -0x1p53) }}
{{- fail (printf "Helm has rounded config.%s to %s; put the number in quotes" $key (toJson $value)) }}
{{- else }}
{{- toJson $value }}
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
{{- $optional := ge $index (int (min 3 (include "highwater.replicas" $))) }}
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
