{{- $name := include "hutong.name" . }}
{{- $domain := include "hutong.domain" . }}
{{- $args := list }}
{{- range $secret, $option := dict "tls" "certificate" "peer" "certificate" "admin" "random-password" }}
{{- if not (get $.Values.secrets $secret) }}{{ $args = append $args (printf "--%s=%s-%s" $option $name $secret) }}{{ end }}
{{- end }}
{{- if and .Values.outside.domain (not .Values.secrets.tls) }}
{{- fail "outside.domain needs a certificate of yours in secrets.tls, which also has *.POD.DOMAIN for each pod" }}
{{- end }}
{{- if and $args (not .Values.open) }}
{{- $hosts := list $name (print $name "." .Release.Namespace) $domain (print $domain ".cluster.local") (print "*." $domain) }}
{{- $args = concat (list "cert" "create-secrets" (print "--host=" (join "," $hosts))) $args }}
{{- $sum := print (include "hutong.jobPod" .) (include "hutong.jobContainer" .) $args .Chart.Version | sha256sum -}}
apiVersion: v1
kind: ServiceAccount
{{ include "hutong.metadata" (list . "-secrets") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "hutong.metadata" (list . "-secrets") }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "hutong.metadata" (list . "-secrets") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-secrets}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-secrets, namespace: {{ .Release.Namespace | quote }}}
---
# Its secrets belong to no release, so they stay with the volumes.
apiVersion: batch/v1
kind: Job
{{ include "hutong.metadata" (list . (print "-secrets-" (trunc 8 $sum))) }}
spec:
  template:
    {{- include "hutong.jobPod" . | nindent 4 }}
      serviceAccountName: {{ $name }}-secrets
      containers:
        - name: secrets
          args: {{ toJson $args }}
          {{- include "hutong.jobContainer" . | nindent 10 }}
{{- end }}
