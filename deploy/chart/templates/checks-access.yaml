{{- /* Rejects values that let strangers in, or that drop a protection of the installed release. */}}
{{- $settings := include "highwater.nodeSettings" . | fromJson }}
{{- $external := .Values.external }}

{{- if not .Values.security.exposeWithoutLogin }}
{{- $whyOpen := include "highwater.whyOpen" . }}
{{- if and .Values.hostNetwork $whyOpen }}
{{- fail (printf "hostNetwork is true and %s, so every host that reaches the machines would get in; turn on security for all ports, or set security.exposeWithoutLogin=true if a firewall protects them" $whyOpen) }}
{{- end }}
{{- if and $external.enabled (has "OUTSIDE" (include "highwater.openListeners" $settings | fromJsonArray)) }}
{{- fail "external.enabled is true and the listener OUTSIDE needs no login; remove your setting of its protocol, or set security.exposeWithoutLogin=true if a firewall protects it" }}
{{- end }}
{{- end }}

{{- $clients := (.Values.networkPolicy | default dict).clients | default "all" }}
{{- if and .Values.hostNetwork (ne (toString $clients) "all") }}
{{- fail "networkPolicy.clients has no effect with hostNetwork; remove it, and use a firewall" }}
{{- end }}

{{- /* A node of an earlier release has not stored these settings, and no node stores all of them. */}}
{{- $protects := "retention|cleanup|cleaner|compaction|expiration|insync|replication_factor|remote_|timestamp_type|reauth|^(listen|tier|bucket|tls|peer|ops|oauth|issuer|kerberos|authorization|super|audit)" }}
{{- $omitted := list }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- range dig "spec" "template" "spec" "containers" list $installed }}
{{- if eq .name "highwater" }}
{{- range $key, $former := include "highwater.settingsOf" . | fromJson }}
{{- /* These come and go with `external`, and with the named listeners of an open release. */}}
{{- $isOpenPort := and (eq $key "listen") (has $former.value (list "0.0.0.0:9092" "[::]:9092")) }}
{{- $isDerived := or (regexMatch "^listener_outside_(address|advertised|protocol)$" $key) $isOpenPort }}
{{- if and (regexMatch $protects $key) (not (hasKey $settings $key)) (not $isDerived) }}
{{- $omitted = append $omitted $former.name }}
{{- end }}
{{- /* The default of security.admin would make a user of that name the super user. */}}
{{- if and (eq $key "super_users") (ne $former.value "User:admin") (eq (dig $key "value" "" $settings) "User:admin") (not (hasKey $.Values.config $key)) }}
{{- $omitted = append $omitted $key }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- $service := dict }}
{{- if and $external.enabled (not $external.firstNodePort) }}
{{- $service = lookup "v1" "Service" .Release.Namespace (printf "%s-0-outside" .Release.Name) }}
{{- end }}
{{- if and (dig "spec" "loadBalancerSourceRanges" list $service) (not $external.sourceRanges) }}
{{- $omitted = append $omitted "external.sourceRanges" }}
{{- end }}
{{- /* The clouds keep a load balancer off the internet by an annotation with this word. */}}
{{- range $key, $value := dig "metadata" "annotations" dict $service }}
{{- $isInternal := or (contains "internal" $key) (eq (lower $value) "internal") }}
{{- if and $isInternal (not (hasKey $external.annotations $key)) }}
{{- $omitted = append $omitted $key }}
{{- end }}
{{- end }}

{{- range .Values.removeSettings }}
{{- $omitted = without $omitted . }}
{{- end }}
{{- if $omitted }}
{{- fail (printf "this upgrade omits settings that protect the release's records: %s. Pass them again, as --reuse-values does, or give each a new value. If one belongs to a listener or feature that you remove, list it in removeSettings" (join ", " $omitted)) }}
{{- end }}
