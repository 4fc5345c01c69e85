{{- if not .Values.rescue -}}
# Refuses to take pods away whose nodes still belong to the cluster.
apiVersion: batch/v1
kind: Job
{{ include "hutong.metadata" (list . "-check") }}
  annotations:
    {{- /* Argo CD would run a pre-upgrade hook before the first install, and wait for the secrets forever. */}}
    helm.sh/hook: {{ if .Release.IsUpgrade }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    {{- $check := list "cluster" "grow" "--check" (include "hutong.peers" .) }}
    {{- include "hutong.commands" (dict "root" . "commands" (list $check)) | nindent 4 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
{{ include "hutong.metadata" (list . "-test") }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    {{- include "hutong.commands" (dict "root" . "commands" (list (list "cluster" "status"))) | nindent 4 }}
