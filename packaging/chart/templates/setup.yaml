{{- if not .Values.rescue }}
{{- $commands := list (list "cluster" "grow" "$(PEERS)" "--wait=86400") }}
{{- if not .Values.open }}{{ $commands = append $commands (list "acl" "enable") }}{{ end }}
{{- $volume := dict }}
{{- if .Values.apply.file }}
{{- $suffix := print "-" (include "hutong.applyFile" .) }}
{{- $apply := list "apply" "/work/$(WANTED_FILE)" }}
{{- /* A rollback runs the job of an older file, which lacks the newer topics. */}}
{{- with .Values.apply.delete }}{{ $apply = append $apply (print "--delete=" (join "," . | replace "topics" "empty-topics")) }}{{ end }}
{{- if .Values.apply.execute }}{{ $apply = append $apply "--execute" }}{{ end }}
{{- $commands = append $commands $apply }}
{{- $sources := list (dict "configMap" (dict "name" (print (include "hutong.name" .) $suffix))) }}
{{- with .Values.apply.passwords }}{{ $sources = append $sources (dict "secret" (dict "name" .)) }}{{ end }}
{{- $volume = dict "projected" (dict "sources" $sources "defaultMode" 0440) -}}
apiVersion: v1
kind: ConfigMap
{{ include "hutong.metadata" (list . $suffix) }}
data:
  {{ include "hutong.applyFile" . }}: {{ toJson .Values.apply.file }}
---
{{- end }}
{{- $pod := include "hutong.commands" (dict "root" . "commands" $commands "volume" $volume) }}
# No hook, since new pods only get ready after it. A job can't change, so each revision has another name.
apiVersion: batch/v1
kind: Job
{{ include "hutong.metadata" (list . (print "-setup-" (print $pod .Values.replicas .Release.Revision | sha256sum | trunc 8))) }}
spec:
  backoffLimit: 4
  # A mistake in the file doesn't pass with time.
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [2]}}]}
  template:
    {{- $pod | nindent 4 }}
{{- end }}
