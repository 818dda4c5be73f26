apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "highwater.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # A cluster without this family rejects the service. Otherwise the pods would just never be ready.
  ipFamilies: [{{ include "highwater.ipFamily" . }}]
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "highwater.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: {{ include "highwater.port" . }}}
    - {name: peers, port: 9093}
    - {name: gossip, port: 9093, protocol: UDP}
    - {name: operations, port: 9644}
{{- $external := .Values.external }}
{{- range until (ternary (int (include "highwater.replicas" .)) 0 $external.enabled) }}
{{- $pod := printf "%s-%d" $.Release.Name . }}
{{- $name := printf "%s.%s" $pod $external.domain }}
{{- /* external-dns reads only one prefix: by default the first before 0.22, and the second since. */}}
{{- $host := dict "external-dns.alpha.kubernetes.io/hostname" $name "external-dns.kubernetes.io/hostname" $name }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-outside
  annotations: {{ merge $host $external.annotations | toJson }}
spec:
  type: {{ ternary "LoadBalancer" "NodePort" (empty $external.firstNodePort) }}
  ipFamilies: [{{ include "highwater.ipFamily" $ }}]
  # ACLs, quotas and the audit log then see the client's address.
  externalTrafficPolicy: Local
  # A node that catches up on one partition may lead others.
  publishNotReadyAddresses: true
  {{- if not $external.firstNodePort }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  {{- else if $external.sourceRanges }}
  {{- fail "external.sourceRanges does not protect node ports; remove it, and use a firewall" }}
  {{- end }}
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports:
    - name: kafka
      port: {{ $external.port }}
      targetPort: 9095
      {{- if $external.firstNodePort }}
      nodePort: {{ add $external.firstNodePort . }}
      {{- end }}
{{- end }}
