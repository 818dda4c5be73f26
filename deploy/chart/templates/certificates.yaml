{{- if .Values.security.certManager.enabled }}
{{- $name := .Release.Name }}
{{- $service := include "highwater.service" . }}
{{- $issuer := .Values.security.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-root
spec:
  selfSigned: {}
{{- /* The nodes always have a CA of their own, because each of its certificates can act as a node. */}}
{{- range ternary (list "peer" "server") (list "peer") (empty $issuer) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ . }}-ca
spec:
  secretName: {{ $name }}-{{ . }}-ca
  isCA: true
  commonName: Highwater {{ . }} CA
  duration: 87600h
  # Nodes renew at different times, so a renewed CA has to verify the older certificates.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-root}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-{{ . }}
spec:
  ca: {secretName: {{ $name }}-{{ . }}-ca}
{{- end }}
{{- range until (int (include "highwater.replicas" .)) }}
{{- $pod := printf "%s-%d" $name . }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $pod }}-server
spec:
  secretName: {{ $pod }}-server
  commonName: {{ $pod }}
  dnsNames:
    - {{ $pod }}.{{ $service }}
    - {{ $service }}
    - localhost
    {{- if $.Values.external.enabled }}
    - {{ $pod }}.{{ $.Values.external.domain }}
    {{- end }}
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {{ $issuer | default (dict "name" (printf "%s-server" $name)) | toJson }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $pod }}-peer
spec:
  secretName: {{ $pod }}-peer
  commonName: node-{{ add1 . }}
  subject: {organizations: [{{ include "highwater.cluster" $ | quote }}]}
  dnsNames: [node.highwater.invalid]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: {{ $name }}-peer}
{{- end }}
{{- if .Values.security.certManager.createAdminSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-admin
  # The volumes outlive the release too, and have this user.
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (printf "%s-admin" $name) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $password := randAlphaNum 32 }}
  sasl.password: {{ b64enc $password }}
  first-user.json: {{ dict "name" .Values.security.admin "password" $password | toJson | b64enc }}
  peer.secret: {{ randBytes 32 | b64enc }}
  {{- end }}
{{- end }}
{{- end }}
