{{/* What the nodes and the jobs have in common. */}}

{{- define "hutong.pod" -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "hutong.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* With these variables, commands work as the admin. They ask the first pod first, since the last may be removed. */}}
{{- define "hutong.login" -}}
- {name: HUTONG_BOOTSTRAP, value: "{{ include "hutong.name" . }}-0.{{ include "hutong.domain" . }}:9092,{{ include "hutong.domain" . }}:9092"}
{{- if not .Values.open }}
- {name: HUTONG_SSL_CA, value: /etc/hutong/tls/ca.crt}
- {name: HUTONG_USER, value: admin}
{{- /* Unlike a variable, the file follows its secret, and may end with a newline. */}}
- {name: HUTONG_PASSWORD_FILE, value: /etc/hutong/admin/password}
{{- end }}
{{- end }}

{{/* A pod that uses the bucket has these volumes. Commands need room for the journals of a backup in /tmp. */}}
{{- define "hutong.bucketVolumes" -}}
- {name: tmp, emptyDir: {}}
{{- with .Values.bucket.secret }}
- name: bucket
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}

{{- define "hutong.bucketMounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.bucket.secret }}
- {name: bucket, mountPath: /etc/hutong/bucket}
{{- end }}
{{- end }}

{{- define "hutong.bucketKeys" -}}
{{ with .Values.bucket.secret }}, {secretRef: {name: {{ quote . }} }}{{ end }}
{{- end }}

{{/* The variables of a node's container. */}}
{{- define "hutong.nodeVariables" -}}
envFrom: [{configMapRef: {name: {{ include "hutong.name" . }} }}{{ include "hutong.bucketKeys" . }}]
env:
  - name: NODE
    valueFrom:
      fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
{{- end }}

{{- define "hutong.jobPod" -}}
metadata:
  labels:
    {{- mergeOverwrite dict .Values.podLabels (include "hutong.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations: {{ toJson .Values.podAnnotations }}
spec:
  restartPolicy: Never
  {{- include "hutong.pod" . | nindent 2 }}
{{- end }}

{{- define "hutong.jobContainer" -}}
{{ include "hutong.container" . }}
resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 1Gi}}
{{- end }}

{{/* A pod that runs `commands` one after the other. It may have a `volume` at /work, and use the `bucket`. */}}
{{- define "hutong.commands" -}}
{{- $root := .root -}}
{{- $bucket := and .bucket $root.Values.bucket.url -}}
{{ include "hutong.jobPod" $root }}
  automountServiceAccountToken: false
  {{- with and $bucket $root.Values.bucket.serviceAccount }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- range $kind, $commands := dict "initContainers" (initial .commands) "containers" (list (last .commands)) }}
  {{- if $commands }}
  {{ $kind }}:
    {{- range $commands }}
    - name: {{ first . }}
      args: {{ toJson . }}
      {{- include "hutong.jobContainer" $root | nindent 6 }}
      envFrom: [{configMapRef: {name: {{ include "hutong.name" $root }}, optional: true}}{{ if $bucket }}{{ include "hutong.bucketKeys" $root }}{{ end }}]
      env:
        {{- include "hutong.login" $root | nindent 8 }}
      volumeMounts:
        - {name: work, mountPath: /work}
        {{- if $bucket }}{{ include "hutong.bucketMounts" $root | nindent 8 }}{{ end }}
        {{- if not $root.Values.open }}
        - {name: tls, mountPath: /etc/hutong/tls}
        - {name: admin, mountPath: /etc/hutong/admin}
        {{- end }}
    {{- end }}
  {{- end }}
  {{- end }}
  volumes:
    - {{ merge (dict "name" "work") (.volume | default (dict "emptyDir" dict)) | toJson }}
    {{- if $bucket }}{{ include "hutong.bucketVolumes" $root | nindent 4 }}{{ end }}
    {{- if not $root.Values.open }}
    - name: tls
      secret: {secretName: {{ include "hutong.secret" (list $root "tls") }}, items: [{key: ca.crt, path: ca.crt}]}
    - name: admin
      secret: {secretName: {{ include "hutong.secret" (list $root "admin") }}, defaultMode: 0440}
    {{- end }}
{{- end }}
