{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "hutong.metadata" (list . "") }}
spec:
  podSelector:
    matchLabels:
      {{- include "hutong.nodeLabels" . | nindent 6 }}
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "hutong.labels" . | nindent 14 }}
    - from: {{ toJson .Values.networkPolicy.clients }}
      ports: [{{ range until (int .Values.shards) }}{port: {{ add 9092 . }}}, {{ end }}{port: 9443}{{ if (.Values.http).enabled }}, {port: 8082}{{ end }}{{ if (.Values.registry).enabled }}, {port: 8081}{{ end }}]
    - from: {{ toJson .Values.networkPolicy.metrics }}
      ports: [{port: 9644}]
{{- end }}
{{- if .Values.outside.domain }}
{{- /* Before Gateway API 1.5, only its experimental channel has a TLSRoute, and not as v1. */}}
{{- $served := .Capabilities.APIVersions }}
{{- $routeVersion := "gateway.networking.k8s.io/v1" }}
{{- if and (not ($served.Has "gateway.networking.k8s.io/v1/TLSRoute")) ($served.Has "gateway.networking.k8s.io/v1alpha2/TLSRoute") }}
{{- $routeVersion = "gateway.networking.k8s.io/v1alpha2" }}
{{- end }}
{{- range $node := until (int .Values.replicas) }}
{{- $pod := print (include "hutong.name" $) "-" $node }}
---
apiVersion: v1
kind: Service
{{ include "hutong.metadata" (list $ (print "-" $node)) }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports: [{port: 9443}]
{{- with $.Values.outside.gateways }}
---
apiVersion: {{ $routeVersion }}
kind: TLSRoute
{{ include "hutong.metadata" (list $ (print "-" $node)) }}
spec:
  parentRefs: {{ toJson . }}
  hostnames: ["*.{{ $pod }}.{{ $.Values.outside.domain }}"]
  rules: [{backendRefs: [{name: {{ $pod }}, port: 9443}]}]
{{- end }}
{{- end }}
{{- end }}
