{{- /* Who reaches the nodes, and which of their ports need no login. */}}

{{- /*
The settings of a node as JSON, from a container's `args` and `env`. Names are spelled as in variables, in
lower case: listener_secure_protocol. Each has the `name` as it was written, and its `value`.
*/}}
{{- define "highwater.settingsOf" }}
{{- $settings := dict }}
{{- range .env }}
{{- if hasPrefix "HIGHWATER_" .name }}
{{- $value := hasKey . "valueFrom" | ternary "(a reference)" (get . "value" | toString) }}
{{- $_ := set $settings (trimPrefix "HIGHWATER_" .name | lower) (dict "name" .name "value" $value) }}
{{- end }}
{{- end }}
{{- range .args }}
{{- if hasPrefix "--set=" . }}
{{- $pair := trimPrefix "--set=" . | splitn "=" 2 }}
{{- $_ := set $settings (regexReplaceAll "[.-]" $pair._0 "_" | lower) (dict "name" $pair._0 "value" $pair._1) }}
{{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{- /* The settings that these values give a node, in that form. It takes the context, and the chart's keys. */}}
{{- define "highwater.settingsWith" }}
{{- $arguments := include "highwater.arguments" . | fromYamlArray }}
{{- include "highwater.settingsOf" (dict "args" $arguments "env" (first .).Values.extraEnv) }}
{{- end }}

{{- define "highwater.nodeSettings" }}
{{- include "highwater.settingsWith" (list . (include "highwater.settings" . | fromYaml)) }}
{{- end }}

{{- /* The named listeners that need no login, as a JSON list of their names. It takes the settings. */}}
{{- define "highwater.openListeners" }}
{{- $open := list }}
{{- range $key, $protocol := . }}
{{- if regexMatch "^listener_.+_protocol$" $key }}
{{- $listener := trimSuffix "_protocol" $key }}
{{- $clientAuth := dig (printf "%s_client_auth" $listener) "value" "" $ }}
{{- if not (or (hasPrefix "SASL_" (upper $protocol.value)) (eq $clientAuth "required")) }}
{{- $open = append $open (trimPrefix "listener_" $listener | upper) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $open }}
{{- end }}

{{- /* Why some port of a node admits everyone. It is empty if all of them need credentials. */}}
{{- define "highwater.whyOpen" }}
{{- $settings := include "highwater.nodeSettings" . | fromJson }}
{{- $listeners := include "highwater.openListeners" $settings | fromJsonArray }}
{{- if not .Values.security.enabled -}}
security.enabled is false
{{- else if $listeners -}}
the listener {{ first $listeners }} needs no login
{{- else if dig "listen" "value" "" $settings -}}
the setting listen opens a port without a login
{{- else if ne $settings.peer_tls.value "require" -}}
peer_tls is {{ $settings.peer_tls.value }}
{{- else if eq $settings.ops_login.value "false" -}}
ops_login is false
{{- end }}
{{- end }}

{{- /* Not empty if a label selector matches. It takes the selector and the labels. */}}
{{- define "highwater.selects" }}
{{- $labels := last . }}
{{- $requirements := (first .).matchExpressions | default list }}
{{- range $key, $value := (first .).matchLabels }}
{{- $requirements = append $requirements (dict "key" $key "operator" "In" "values" (list $value)) }}
{{- end }}
{{- $matches := true }}
{{- range $requirements }}
{{- $exists := hasKey $labels .key }}
{{- $isIn := and $exists (has (get $labels .key) (get . "values" | default list)) }}
{{- $results := dict "In" $isIn "NotIn" (not $isIn) "Exists" $exists "DoesNotExist" (not $exists) }}
{{- $matches = and $matches (get $results .operator) }}
{{- end }}
{{- if $matches }}true{{ end }}
{{- end }}

{{- /* Not empty if a network policy that is not the chart's limits who reaches the nodes. */}}
{{- define "highwater.hasOtherPolicy" }}
{{- $labels := include "highwater.podLabels" (list . (include "highwater.selector" . | fromYaml)) | fromJson }}
{{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}
{{- if and (has "Ingress" .spec.policyTypes) (ne .metadata.name (printf "%s-nodes" $.Release.Name)) }}
{{- include "highwater.selects" (list .spec.podSelector $labels) }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The value of networkPolicy.clients that applies, as the JSON object {"clients": VALUE}. Policies add up, so
a default that admitted anybody beside another policy would open what that one closes. The default is
chosen when the release first gets its policy, and is null until then.
*/}}
{{- define "highwater.access" }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- $former := dig "metadata" "annotations" "highwater/access" "{}" $installed | fromJson }}
{{- $clients := (.Values.networkPolicy | default dict).clients | default $former.clients }}
{{- if or $clients (not (include "highwater.hasPolicy" .)) }}
{{- dict "clients" $clients | toJson }}
{{- else if include "highwater.hasOtherPolicy" . }}
{{- dict "clients" "none" | toJson }}
{{- else if or $installed .Values.security.enabled }}
{{- /* A release that has run without a policy may have clients anywhere. */}}
{{- dict "clients" "all" | toJson }}
{{- else }}
{{- dict "clients" "namespace" | toJson }}
{{- end }}
{{- end }}

{{- /*
Not empty if the release gets a network policy. No selector matches a pod on its machine's network, so a
policy would cut such nodes off from the others, also while an upgrade takes them off that network.
*/}}
{{- define "highwater.hasPolicy" }}
{{- $installed := include "highwater.installed" . | fromJson }}
{{- $lastToRestart := lookup "v1" "Pod" .Release.Namespace (printf "%s-0" .Release.Name) }}
{{- $wasOnHosts := or (dig "spec" "template" "spec" "hostNetwork" false $installed) (dig "spec" "hostNetwork" false $lastToRestart) }}
{{- if and (dig "enabled" true (.Values.networkPolicy | default dict)) (not .Values.hostNetwork) (not $wasOnHosts) }}true{{ end }}
{{- end }}
