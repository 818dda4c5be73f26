{{- $name := .Release.Name }}
{{- $replicas := int (include "highwater.replicas" .) }}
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
{{- if not (get (get .Values.resources (include "highwater.cpuResource" .) | default dict) "cpu") }}
{{- fail "resources has no CPU limit, so a node takes its cores from resources.requests.cpu; set that" }}
{{- end }}
{{- range keys (pick (.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
{{- fail (printf "the chart sets the label %s itself; remove it from podLabels" .) }}
{{- end }}
{{- if and (include "highwater.hasNodePorts" .) (or (lt (int .Values.external.firstNodePort) 30000) (gt (add .Values.external.firstNodePort $replicas) 32768)) }}
{{- fail (printf "external.firstNodePort is %v; the ports of all pods have to be within 30000 to 32767" .Values.external.firstNodePort) }}
{{- end }}

{{- $identity := include "highwater.identity" . }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- $former := dig "metadata" "annotations" "highwater/identity" $identity $installed }}
{{- if ne $former $identity }}
{{- fail (printf "the release has %s, and cannot change to %s; pass its values again" $former $identity) }}
{{- end }}
{{- $family := include "highwater.installedFamily" . }}
{{- if and $family (ne $family (include "highwater.ipFamily" .)) }}
{{- $remedy := "remove ipFamily, or uninstall the release, which keeps its data, and install it again" }}
{{- fail (printf "the release uses %s, which cannot change while its nodes run; %s" $family $remedy) }}
{{- end }}

{{- /* The volumes of an uninstalled release may be those of more or fewer nodes than the default. */}}
{{- if not (or $installed .Values.replicas) }}
{{- $kept := list }}
{{- range until 4 }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
{{- $kept = append $kept . }}
{{- end }}
{{- end }}
{{- if or (has 3 $kept) (deepEqual $kept (list 0)) }}
{{- fail "the volume claims of an earlier installation are not those of three nodes; set replicas to their number" }}
{{- end }}
{{- end }}

{{- $before := int (include "highwater.installedReplicas" .) }}
{{- if gt (sub $before $replicas) 1 }}
{{- fail (printf "replicas would go from %d to %d; remove one node per upgrade" $before $replicas) }}
{{- end }}

{{- range $volumeName, $volume := include "highwater.volumes" . | fromJson }}
{{- range untilStep $before $replicas 1 }}
{{- $claim := printf "%s-%s-%d" $volumeName $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "the volume claim %s exists already. If its node was removed from the cluster, delete it first. If that node is still a member, uninstall the release and install it with enough replicas" $claim) }}
{{- end }}
{{- end }}

{{- /* A size that the storage class has rejected can be taken back, so the claim decides. */}}
{{- if and $volume.formerSize (ne $volume.size $volume.formerSize) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "%s-%s-0" $volumeName $name) }}
{{- $current := dig "spec" "resources" "requests" "storage" $volume.formerSize $claim }}
{{- if lt (include "highwater.number" $volume.size | float64) (include "highwater.number" $current | float64) }}
{{- fail (printf "the %s volumes have %s, and cannot shrink to %s; set a size that is no smaller" $volumeName $current $volume.size) }}
{{- end }}
{{- end }}
{{- end }}
