{{- with .Values.backup.claim -}}
apiVersion: batch/v1
kind: CronJob
{{ include "hutong.metadata" (list $ "-backup") }}
spec:
  schedule: {{ quote $.Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        {{- $backup := list "cluster" "backup" (print "/work/" (include "hutong.name" $)) (print "--keep=" $.Values.backup.keep) }}
        {{- with $.Values.bucket.url }}
        {{- /* A plain directory can't hold the records that are in the bucket. */}}
        {{- $backup = list "cluster" "backup" "file:///work" (print "--bucket=" .) (last $backup) }}
        {{- end }}
        {{- $volume := dict "persistentVolumeClaim" (dict "claimName" .) }}
        {{- include "hutong.commands" (dict "root" $ "commands" (list $backup) "volume" $volume "bucket" true) | nindent 8 }}
{{- end }}
