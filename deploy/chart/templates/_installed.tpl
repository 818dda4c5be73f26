{{- /* Values that default to those of the installed release, because a wrong default would do harm. */}}

{{- /* The installed StatefulSet as JSON. It is empty before the installation, and in `helm template`. */}}
{{- define "highwater.installed" }}
{{- /* A lookup is a request, so all templates share its result. */}}
{{- if not (hasKey .Release "installedSet") }}
{{- $_ := set .Release "installedSet" (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) }}
{{- end }}
{{- toJson .Release.installedSet }}
{{- end }}

{{- /* The replicas of the installed release, which `kubectl scale` does not change. */}}
{{- define "highwater.installedReplicas" }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- dig "metadata" "annotations" "highwater/replicas" (.Values.replicas | default 3) $installed }}
{{- end }}

{{- define "highwater.replicas" }}
{{- .Values.replicas | default (include "highwater.installedReplicas" .) }}
{{- end }}

{{- /* The installed service's family. It is empty before the installation, and in `helm template`. */}}
{{- define "highwater.installedFamily" }}
{{- if not (hasKey .Release "installedService") }}
{{- $_ := set .Release "installedService" (lookup "v1" "Service" .Release.Namespace .Release.Name) }}
{{- end }}
{{- dig "spec" "ipFamilies" (list "") .Release.installedService | first }}
{{- end }}

{{- define "highwater.ipFamily" }}
{{- .Values.ipFamily | default (include "highwater.installedFamily" .) | default "IPv4" }}
{{- end }}

{{- /*
Not empty if Helm itself applies the manifests. `helm template` prints hooks too, and kubectl would run
them at once. The first revision needs its hooks for a later rollback, although nothing is installed yet.
*/}}
{{- define "highwater.runsHooks" }}
{{- if include "highwater.installed" . | fromJson }}
{{- /* `helm template --dry-run=server` sees the release, but renders an installation. */}}
{{- if .Release.IsUpgrade }}true{{ end }}
{{- else if lookup "batch/v1" "Job" .Release.Namespace "" }}
{{- /* Even a list without items is an object, which only an API server returns. */}}
{{- true }}
{{- end }}
{{- end }}

{{- /*
The volumes of a node as JSON, by name. Each has its `className`, its wanted `size`, and the `formerSize` of
the installed release. `templateSize` is that of the first installation, since a claim template cannot change.
*/}}
{{- define "highwater.volumes" }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- $templates := dict }}
{{- range dig "spec" "volumeClaimTemplates" list $installed }}
{{- $_ := set $templates .metadata.name .spec }}
{{- end }}

{{- $volumes := dict }}
{{- range $name, $values := dict "data" .Values.storage "journal" (.Values.storage.journal | default dict) }}
{{- $template := get $templates $name | default dict }}
{{- $first := dig "resources" "requests" "storage" "" $template }}
{{- $former := dig "metadata" "annotations" (printf "highwater/size-%s" $name) $first $installed }}
{{- $size := $values.size | default $former }}
{{- if not (or $size $installed) }}
{{- /* A new installation takes over the volumes of an uninstalled release as they are. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "%s-%s-0" $name $.Release.Name) }}
{{- $size = dig "spec" "resources" "requests" "storage" (ternary "100Gi" "" (eq $name "data")) $claim }}
{{- end }}
{{- $class := $values.className | default (get $template "storageClassName") }}

{{- if and $template (ne $class (get $template "storageClassName")) }}
{{- fail (printf "the class of the %s volumes cannot change to %q; remove that className" $name $class) }}
{{- end }}
{{- if and $installed $size (not $template) }}
{{- fail "a journal volume cannot be added to running pods; uninstall the release, which keeps its data, and install it again" }}
{{- end }}
{{- if $size }}
{{- $_ := set $volumes $name (dict "size" $size "formerSize" $former "templateSize" ($first | default $size) "className" $class) }}
{{- end }}
{{- end }}
{{- toJson $volumes }}
{{- end }}

{{- /* The number that a quantity such as 100Gi or 500m stands for. */}}
{{- define "highwater.number" }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .) | float64) (get $units $unit) }}
{{- end }}
