{{- /* Parts of pods. `helm upgrade --reuse-values` leaves out every value that the former chart lacked. */}}

{{- /* The labels of a pod as JSON. It takes the context, and the labels that the chart sets itself. */}}
{{- define "highwater.podLabels" }}
{{- merge (dict) (last .) ((first .).Values.podLabels | default dict) | toJson }}
{{- end }}

{{- define "highwater.pod" -}}
# The service would become variables that begin with HIGHWATER_, as the node's settings do.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
{{- range $key, $value := pick .Values "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- $user := .Values.userId | default 65532 }}
  {{- if not (kindIs "string" $user) }}
  runAsUser: {{ int $user }}
  runAsGroup: {{ int $user }}
  fsGroup: {{ int $user }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {{ toJson .Values.seccompProfile }}
{{- end }}

{{- /* The account of the nodes and the jobs, which make no requests to Kubernetes. */}}
{{- define "highwater.account" -}}
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{- /* The affinity of the nodes as JSON: the user's, and one pod per machine. */}}
{{- define "highwater.affinity" }}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- if .Values.onePodPerMachine }}
{{- $selector := dict "matchLabels" (include "highwater.selector" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $anti $required (append (get $anti $required | default list) $term) }}
{{- $_ := set $affinity "podAntiAffinity" $anti }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{- /* The affinity of the jobs and the updater as JSON. Rules about other pods are meant for the nodes. */}}
{{- define "highwater.helperAffinity" }}
{{- pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{- end }}

{{- define "highwater.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The resource from which a node takes its number of cores. */}}
{{- define "highwater.cpuResource" }}
{{- $limit := include "highwater.number" (.Values.resources.limits.cpu | default 0) | float64 }}
{{- ternary "requests" "limits" (eq $limit 0.0) }}
{{- end }}

{{- /* The resources of a node as JSON. Kubernetes would take a CPU limit of null or 0 literally. */}}
{{- define "highwater.resources" }}
{{- $resources := deepCopy .Values.resources }}
{{- if eq (include "highwater.cpuResource" .) "requests" }}
{{- $_ := unset $resources.limits "cpu" }}
{{- end }}
{{- toJson $resources }}
{{- end }}

{{- /* The volumes with the files that a node's settings name, and their mounts. */}}
{{- define "highwater.fileVolumes" }}
{{- if .Values.security.enabled }}
- name: secrets
  projected:
    defaultMode: 0440
    sources: {{- include "highwater.secrets" . | trim | nindent 6 }}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "highwater.fileMounts" }}
{{- if .Values.security.enabled }}
- {name: secrets, mountPath: /etc/secrets, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}
