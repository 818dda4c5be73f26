{{- $name := printf "%s-updater" .Release.Name }}
{{- /* The service and the disruption budget of the nodes must not select the updater. */}}
{{- $selector := dict "app.kubernetes.io/name" "highwater-updater" "app.kubernetes.io/instance" .Release.Name }}
{{- $volumes := include "highwater.volumes" . | fromJson }}
{{- $pods := list }}
{{- $claims := list }}
{{- range until (int (include "highwater.replicas" .)) }}
{{- $pod := printf "%s-%d" $.Release.Name . }}
{{- $pods = append $pods $pod }}
{{- range $volume, $_ := $volumes }}
{{- $claims = append $claims (printf "%s-%s" $volume $pod) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote .Release.Name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, patch], resourceNames: {{ toJson $claims }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  # A node may take hours to catch up, so an update has no deadline.
  progressDeadlineSeconds: 2147483647
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ include "highwater.podLabels" (list . $selector) }}
      annotations:
        # Each change starts a new pod, which is not ready yet. So `helm --wait` waits for the update.
        highwater/values: {{ list .Values .Chart.Version | toJson | sha256sum | quote }}
        {{- range $key, $value := .Values.helperPodAnnotations }}
        {{ quote $key }}: {{ quote $value }}
        {{- end }}
    spec:
      {{- include "highwater.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      affinity: {{ include "highwater.helperAffinity" . }}
      containers:
        - name: updater
          {{- include "highwater.container" . | nindent 10 }}
          args: [kubernetes-updater, {{ quote .Release.Name }}]
          readinessProbe:
            exec:
              command: [highwater, kubernetes-updater, --check, {{ quote .Release.Name }}]
            timeoutSeconds: 30
            failureThreshold: 1
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 1, memory: 256Mi}
