{{- /*
Kubernetes has filled in `rollingUpdate` for the chart of 0.3.0, and rejects that field beside OnDelete.
A server-side apply cannot remove a field that it does not own, so this job does.
*/}}
{{- if dig "spec" "updateStrategy" "rollingUpdate" nil (include "highwater.installed" . | fromJson) }}
{{- $name := printf "%s-adopt" .Release.Name }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [patch], resourceNames: [{{ quote .Release.Name }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  # After its account.
  annotations: {{ merge (dict "helm.sh/hook-weight" "1") $hook | toJson }}
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{ include "highwater.podLabels" (list . dict) }}
      annotations: {{ .Values.helperPodAnnotations | default dict | toJson }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      affinity: {{ include "highwater.helperAffinity" . }}
      restartPolicy: Never
      containers:
        - name: adopt
          {{- include "highwater.container" . | nindent 10 }}
          args: [kubernetes-updater, --adopt, {{ quote .Release.Name }}]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 1, memory: 256Mi}
{{- end }}
