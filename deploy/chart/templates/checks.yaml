{{- $name := .Release.Name }}
{{- $replicas := int .Values.replicas }}
{{- $secure := .Values.security.enabled }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,49}$" $name) }}
{{- fail "the release's name becomes a host name; use a letter and up to 49 letters, digits and hyphens" }}
{{- end }}
{{- if eq $replicas 2 }}
{{- fail "replicas is 2, which survives no failure; use 1, or 3 and more" }}
{{- end }}
{{- if and $secure (gt $replicas (int .Values.replicasMax)) }}
{{- fail "replicas exceeds replicasMax; raise that too" }}
{{- end }}
{{- if and (not $secure) (or .Values.external.enabled .Values.security.certManager.enabled) }}
{{- fail "external.enabled and security.certManager.enabled need security.enabled" }}
{{- end }}
{{- range keys (pick .Values.config "node_id" "seeds" "cluster_name" "peer_address" "data_dir" "ops_listen") }}
{{- fail (printf "the chart sets config.%s itself; remove it" .) }}
{{- end }}

{{- $identity := include "highwater.identity" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $former := dig "metadata" "annotations" "highwater/identity" $identity $installed }}
{{- if ne $former $identity }}
{{- fail (printf "the release has %s, and cannot change to %s; pass its values again" $former $identity) }}
{{- end }}

{{- $before := int (include "highwater.installedReplicas" .) }}
{{- if gt (sub $before $replicas) 1 }}
{{- fail (printf "replicas would go from %d to %d; remove one node per upgrade" $before $replicas) }}
{{- end }}
{{- range untilStep $before $replicas 1 }}
{{- $claim := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "the volume claim %s is that of a removed node; delete it first" $claim) }}
{{- end }}
{{- end }}
