{{- $name := .Release.Name }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  {{- /* All other settings are in the pods' template, so that a change restarts them. */}}
  {{- range $index := until (int (include "highwater.replicas" .)) }}
  {{- $pod := printf "%s-%d" $name $index }}
  {{ $pod }}.toml: |-
    node_id = {{ add1 $index }}
    {{- if include "highwater.hasNodePorts" $ }}
    {{- $port := add $.Values.external.firstNodePort $index }}
    {{- range $key, $value := include "highwater.outside" (list $ $pod $port) | fromYaml }}
    {{ $key }} = {{ quote $value }}
    {{- end }}
    {{- end }}
  {{- end }}
  # For the jobs. In Spring's form, a value can come from a variable.
  client.properties: |
    spring.kafka.bootstrap-servers={{ include "highwater.bootstrap" . }}
    {{- if .Values.security.enabled }}
    spring.kafka.security.protocol=SASL_SSL
    spring.kafka.properties.ssl.ca.pem=${AUTHORITY}
    spring.kafka.properties.sasl.mechanism=SCRAM-SHA-256
    spring.kafka.properties.sasl.username={{ .Values.security.admin }}
    spring.kafka.properties.sasl.password=${PASSWORD}
    {{- end }}
