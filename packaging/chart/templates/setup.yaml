{{- $commands := list (list "cluster" "grow" (include "hutong.peers" .) "--wait=86400") }}
{{- if not .Values.open }}{{ $commands = append $commands (list "acl" "enable") }}{{ end }}
{{- $volume := dict }}
{{- if .Values.apply.file }}
{{- $suffix := print "-apply-" (sha256sum .Values.apply.file | trunc 8) }}
{{- $apply := list "apply" "/work/apply.toml" }}
{{- with .Values.apply.delete }}{{ $apply = append $apply (print "--delete=" (join "," .)) }}{{ end }}
{{- $commands = append $commands $apply }}
{{- $sources := list (dict "configMap" (dict "name" (print (include "hutong.name" .) $suffix))) }}
{{- with .Values.apply.passwords }}{{ $sources = append $sources (dict "secret" (dict "name" .)) }}{{ end }}
{{- $volume = dict "projected" (dict "sources" $sources "defaultMode" 0440) -}}
apiVersion: v1
kind: ConfigMap
{{ include "hutong.metadata" (list . $suffix) }}
data:
  apply.toml: {{ toJson .Values.apply.file }}
---
{{- end }}
{{- $pod := include "hutong.commands" (dict "root" . "commands" $commands "volume" $volume) }}
# No hook, since new pods only get ready after it. A job can't change, so each revision has another name.
apiVersion: batch/v1
kind: Job
{{ include "hutong.metadata" (list . (print "-setup-" (print $pod .Release.Revision | sha256sum | trunc 8))) }}
spec:
  backoffLimit: 4
  template:
    {{- $pod | nindent 4 }}
