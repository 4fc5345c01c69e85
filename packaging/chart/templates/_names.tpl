{{/* All names come from here. Nothing is random, so two renderings are equal. */}}

{{- define "hutong.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-hutong") (contains "hutong" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $name) -}}
{{- fail (print $name " can't name the pods: begin the release's name with a letter, use no dots, and keep it to 33 characters") -}}
{{- end -}}
{{ $name }}
{{- end }}

{{- define "hutong.domain" -}}
{{ include "hutong.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "hutong.replicas" -}}
{{ ternary 1 (int .Values.replicas) .Values.open }}
{{- end }}

{{- define "hutong.peers" -}}
{{- range $node := until (int (include "hutong.replicas" .)) -}}
{{ if $node }},{{ end }}{{ $node }}@{{ include "hutong.name" $ }}-{{ $node }}.{{ include "hutong.domain" $ }}:9092
{{- end }}
{{- end }}

{{- define "hutong.applyFile" -}}
apply-{{ toJson .Values.apply | sha256sum | trunc 8 }}
{{- end }}

{{/* Takes a list: the context, and tls, peer or admin. */}}
{{- define "hutong.secret" -}}
{{ get (first .).Values.secrets (last .) | default (print (include "hutong.name" (first .)) "-" (last .)) }}
{{- end }}

{{/* No label has a version, since selectors and claims can't change. */}}
{{- define "hutong.labels" -}}
app.kubernetes.io/name: hutong
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "hutong.nodeLabels" -}}
{{ include "hutong.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Takes a list: the context, and the end of the name. It ends with the labels. */}}
{{- define "hutong.metadata" -}}
metadata:
  name: {{ include "hutong.name" (first .) }}{{ last . }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels:
    {{- include "hutong.labels" (first .) | nindent 4 }}
{{- end }}
