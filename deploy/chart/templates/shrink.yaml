{{- /* Helm does not render a rollback again, so every rollback runs these jobs. */}}
{{- $shrinks := gt (int (include "highwater.installedReplicas" .)) (int (include "highwater.replicas" .)) }}
{{- if and (gt (int (include "highwater.replicas" .)) 1) (include "highwater.runsHooks" .) }}
{{- range $step, $when := dict "drain" "pre" "remove" "post" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $step }}
  annotations:
    helm.sh/hook: {{ $when }}-rollback{{ if $shrinks }},{{ $when }}-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{ include "highwater.podLabels" (list $ dict) }}
      annotations: {{ $.Values.helperPodAnnotations | default dict | toJson }}
    spec:
      {{- include "highwater.pod" $ | nindent 6 }}
      {{- include "highwater.account" $ | nindent 6 }}
      affinity: {{ include "highwater.helperAffinity" $ }}
      restartPolicy: Never
      containers:
        - name: {{ $step }}
          {{- include "highwater.container" $ | nindent 10 }}
          args:
            - cluster
            - shrink
            - --last-node={{ include "highwater.replicas" $ }}
            - --command-config=/etc/highwater/client.properties
            - --yes
            {{- if eq $step "remove" }}
            - --remove
            {{- end }}
          {{- if $.Values.security.enabled }}
          env:
            - name: AUTHORITY
              valueFrom:
                secretKeyRef: {{- include "highwater.authority" $ | nindent 18 }}
            - name: PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ $.Release.Name }}-admin, key: sasl.password}
          {{- end }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {cpu: 1, memory: 1Gi}
          volumeMounts:
            - {name: config, mountPath: /etc/highwater, readOnly: true}
      volumes:
        - {name: config, configMap: {name: {{ $.Release.Name }}}}
{{- end }}
{{- end }}
