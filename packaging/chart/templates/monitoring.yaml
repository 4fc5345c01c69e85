{{- if .Values.monitoring.enabled -}}
# It scrapes each pod once, also an unready one.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "hutong.metadata" (list . "") }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "hutong.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints: [{port: metrics}]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "hutong.metadata" (list . "") }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $rules := .Files.Get "files/alerts.yml" }}
  {{- if .Values.backup.claim }}
  {{- /* kube-state-metrics knows when the CronJob last succeeded. */}}
  {{- $job := printf `{namespace="%s",cronjob="%s-backup"}` .Release.Namespace (include "hutong.name" .) }}
  {{- $last := printf "(kube_cronjob_status_last_successful_time%s or kube_cronjob_created%s)" $job $job }}
  {{- $rules = regexReplaceAllLiteral `node_textfile_mtime_seconds\{[^}]*\}` $rules $last }}
  {{- end }}
  {{- $rules | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
{{ include "hutong.metadata" (list . "-dashboard") }}
    grafana_dashboard: "1"
data:
  hutong.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
