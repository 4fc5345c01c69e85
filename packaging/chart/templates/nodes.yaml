{{- $name := include "hutong.name" . }}
{{- $host := print $name "-$(NODE)." }}
{{- $outside := .Values.outside.domain }}
{{- if and $outside .Values.open }}{{ fail "outside.domain needs TLS, which an open node doesn't have" }}{{ end }}
{{- $rescue := .Values.rescue }}
{{- if and $rescue .Values.open }}{{ fail "rescue is for a lost password, and an open node has none" }}{{ end }}
{{- /* A node forwards changes to a controller that lacks the client's listener. With one name for all pods, the node
  would send the client to the controller's loopback address instead, which leads back to the same pod. */}}
{{- $rescueListener := "RESCUE-$(NODE)" }}
{{- $serve := .Values.serve | default dict | deepCopy }}
{{- if $rescue }}
{{- $_ := list (get $serve "super-users") "User:ANONYMOUS" | compact | join ";" | set $serve "super-users" }}
{{- end }}
{{- if and .Values.zoneLabel $serve.rack }}{{ fail "zoneLabel names the rack: leave serve.rack out" }}{{ end }}
{{- $bucket := .Values.bucket }}
{{- if and (not $bucket.url) (or $bucket.secret $bucket.restore) }}{{ fail "bucket.secret and bucket.restore need bucket.url" }}{{ end }}
{{- /* The REST APIs that are on. `helm upgrade --reuse-values` from an older chart has no values for them. */}}
{{- $apis := dict }}
{{- range $api, $port := dict "http" 8082 "registry" 8081 }}
{{- $values := get $.Values $api | default dict }}
{{- if $values.enabled }}{{ $_ := set $apis $api (merge (dict "port" $port) $values) }}{{ end }}
{{- end }}
{{- $secrets := ternary list (list "tls" "peer" "admin") .Values.open -}}
# A container reads these when it starts. So growing restarts no pod. And the job of a failed upgrade, which Helm leaves
# behind, can't apply its old file over a newer one.
apiVersion: v1
kind: ConfigMap
{{ include "hutong.metadata" (list . "") }}
data:
  PEERS: {{ include "hutong.peers" . }}
  WANTED_FILE: {{ include "hutong.applyFile" . }}
---
apiVersion: v1
kind: Service
{{ include "hutong.metadata" (list . "") }}
spec:
  clusterIP: None
  # Nodes must find each other before they can get ready. And with full disks, clients must still read and delete.
  publishNotReadyAddresses: true
  selector:
    {{- include "hutong.nodeLabels" . | nindent 4 }}
  ports:
    {{- range until (int .Values.shards) }}
    - {name: shard-{{ . }}, port: {{ add 9092 . }}}
    {{- end }}
{{- range $api, $values := $apis }}
---
# Any node answers any request over HTTP, so this spreads them over the pods that are ready.
apiVersion: v1
kind: Service
{{ include "hutong.metadata" (list $ (print "-" $api)) }}
spec:
  selector:
    {{- include "hutong.nodeLabels" $ | nindent 4 }}
  ports:
    - {name: {{ $api }}, port: {{ $values.port }}, appProtocol: {{ ternary "http" "https" $.Values.open }}}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "hutong.metadata" (list . "") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "hutong.nodeLabels" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "hutong.metadata" (list . "") }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "hutong.replicas" . }}
  # The first node has no majority by itself, so the others must not wait for it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "hutong.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- mergeOverwrite dict .Values.podLabels (include "hutong.nodeLabels" . | fromYaml) | toYaml | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      automountServiceAccountToken: false
      {{- with $bucket.serviceAccount }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "hutong.pod" . | nindent 6 }}
      {{- if .Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "hutong.nodeLabels" . | nindent 18 }}
      {{- end }}
      {{- with .Values.zoneLabel }}
      topologySpreadConstraints:
        - topologyKey: {{ quote . }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "hutong.nodeLabels" $ | nindent 14 }}
      {{- end }}
      {{- with $bucket.restore }}
      initContainers:
        - name: restore
          {{- include "hutong.container" $ | nindent 10 }}
          {{- include "hutong.nodeVariables" $ | nindent 10 }}
          args: [cluster, restore, {{ quote $bucket.url }}, hutong-data, --if-new, --backup={{ . }}, --node-id=$(NODE), --peers=$(PEERS){{ if $bucket.withoutMissingPacks }}, --without-missing-packs{{ end }}]
          resources:
            {{- toYaml $.Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hutong}
            {{- include "hutong.bucketMounts" $ | nindent 12 }}
      {{- end }}
      containers:
        - name: hutong
          {{- include "hutong.container" . | nindent 10 }}
          {{- include "hutong.nodeVariables" . | nindent 10 }}
            {{- with .Values.zoneLabel }}
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}
            {{- end }}
            {{- if $rescue }}
            - {name: HUTONG_BOOTSTRAP, value: "127.0.0.1:19092"}
            {{- else }}
            {{- include "hutong.login" . | nindent 12 }}
            {{- end }}
          args:
            - serve
            - --node-id=$(NODE)
            - --cluster-id={{ print $name "." .Release.Namespace | trunc 64 }}
            - --peers=$(PEERS)
            - --shards={{ .Values.shards }}
            # [::] takes connections by IPv6 and by IPv4, whichever the pod has.
            - --metrics=[::]:9644
            - --listeners=INSIDE://[::]:9092{{ if $outside }},OUTSIDE://[::]:9443{{ end }}
              {{- if $rescue }},{{ $rescueListener }}://127.0.0.1:19092{{ end }}
            - --advertised-listeners=INSIDE://{{ $host }}{{ include "hutong.domain" . }}:9092
              {{- if $outside }},OUTSIDE://s{shard}.{{ $host }}{{ $outside }}:{{ .Values.outside.port }}{{ end }}
            {{- if .Values.open }}
            - --listener-security-protocol-map=INSIDE:PLAINTEXT
            - --insecure
            {{- else }}
            - --listener-security-protocol-map=INSIDE:SASL_SSL{{ if $outside }},OUTSIDE:SASL_SSL{{ end }}
              {{- if $rescue }},{{ $rescueListener }}:PLAINTEXT{{ end }}
            - --ssl-certificate=/etc/hutong/tls/tls.crt
            - --ssl-key=/etc/hutong/tls/tls.key
            - --peer-certificate=/etc/hutong/peer/tls.crt
            - --peer-key=/etc/hutong/peer/tls.key
            - --peer-ca=/etc/hutong/peer/ca.crt
            - --bootstrap-user=admin
            - --bootstrap-password-file=/etc/hutong/admin/password
            {{- end }}
            {{- range $api, $values := $apis }}
            - --{{ $api }}=[::]:{{ $values.port }}
            {{- if $.Values.open }}
            {{- $hosts := $values.hosts | default list }}
            {{- range list $name (print $name "-" $api) }}
            {{- $short := print . "." $.Release.Namespace }}
            {{- $hosts = concat $hosts (list . $short (print $short ".svc") (print $short ".svc.cluster.local")) }}
            {{- end }}
            - {{ print "--" $api "-hosts=" (join "," $hosts) | quote }}
            {{- else }}
            - --{{ $api }}-tls
            {{- end }}
            {{- with $values.origins }}
            - {{ print "--" $api "-origins=" (join "," .) | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.zoneLabel }}
            - --rack=$(ZONE)
            {{- end }}
            {{- with $bucket.url }}
            - {{ print "--bucket=" . | quote }}
            {{- end }}
            {{- range $option, $value := $serve }}
            {{- if kindIs "invalid" $value }}{{ continue }}{{ end }}
            {{- /* Only JSON writes a large number without an exponent. */}}
            - {{ print "--" $option "=" (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 9644}
            {{- range $api, $values := $apis }}
            - {name: {{ $api }}, containerPort: {{ $values.port }}}
            {{- end }}
          # A pod is ready once its replicas count. No probe may kill a node that recovers.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hutong}
            # Without subPath, so that a node sees a new certificate.
            {{- range $secrets }}
            - {name: {{ . }}, mountPath: /etc/hutong/{{ . }}}
            {{- end }}
            {{- if $bucket.url }}{{ include "hutong.bucketMounts" . | nindent 12 }}{{ end }}
      {{- if or $secrets $bucket.url }}
      volumes:
        {{- if $bucket.url }}{{ include "hutong.bucketVolumes" . | nindent 8 }}{{ end }}
        {{- range $secrets }}
        - name: {{ . }}
          secret: {secretName: {{ include "hutong.secret" (list $ .) }}, defaultMode: 0440}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
