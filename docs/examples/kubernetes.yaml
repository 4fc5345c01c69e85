# Three nodes with TLS, logins and ACLs. Create the namespace hutong, and write your image for localhost/hutong.
# tests/kubernetes/render --write makes this file of packaging/chart.
---
# Source: hutong/templates/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: hutong
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: hutong
      app.kubernetes.io/instance: "hutong"
      app.kubernetes.io/component: node
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: hutong
              app.kubernetes.io/instance: "hutong"
    - from: []
      ports: [{port: 9092}, {port: 9093}, {port: 9443}]
    - from: [{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"monitoring"}}}]
      ports: [{port: 9644}]

---
# Source: hutong/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hutong
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: hutong
      app.kubernetes.io/instance: "hutong"
      app.kubernetes.io/component: node
---
# Source: hutong/templates/secrets.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: hutong-secrets
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
---
# Source: hutong/templates/nodes.yaml
# A container reads these when it starts. So growing restarts no pod. And the job of a failed upgrade, which Helm leaves
# behind, can't apply its old file over a newer one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: hutong
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
data:
  PEERS: 0@hutong-0.hutong.hutong.svc:9092,1@hutong-1.hutong.hutong.svc:9092,2@hutong-2.hutong.hutong.svc:9092
  WANTED_FILE: apply-4e9d6b35
---
# Source: hutong/templates/secrets.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: hutong-secrets
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
# Source: hutong/templates/secrets.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hutong-secrets
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hutong-secrets}
subjects:
  - {kind: ServiceAccount, name: hutong-secrets, namespace: "hutong"}
---
# Source: hutong/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: hutong
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  clusterIP: None
  # Nodes must find each other before they can get ready. And with full disks, clients must still read and delete.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
    app.kubernetes.io/component: node
  ports:
    - {name: shard-0, port: 9092}
    - {name: shard-1, port: 9093}
---
# Source: hutong/templates/nodes.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hutong
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  serviceName: hutong
  replicas: 3
  # The first node has no majority by itself, so the others must not wait for it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: hutong
      app.kubernetes.io/instance: "hutong"
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: hutong
        app.kubernetes.io/name: hutong
      annotations: {}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 9092
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: hutong
                  app.kubernetes.io/instance: "hutong"
                  app.kubernetes.io/component: node
      containers:
        - name: hutong
          image: "localhost/hutong"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          envFrom: [{configMapRef: {name: hutong }}]
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - {name: HUTONG_BOOTSTRAP, value: "hutong-0.hutong.hutong.svc:9092,hutong.hutong.svc:9092"}
            - {name: HUTONG_SSL_CA, value: /etc/hutong/tls/ca.crt}
            - {name: HUTONG_USER, value: admin}
            - {name: HUTONG_PASSWORD_FILE, value: /etc/hutong/admin/password}
          args:
            - serve
            - --node-id=$(NODE)
            - --cluster-id=hutong.hutong
            - --peers=$(PEERS)
            - --shards=2
            # [::] takes connections by IPv6 and by IPv4, whichever the pod has.
            - --metrics=[::]:9644
            - --listeners=INSIDE://[::]:9092
            - --advertised-listeners=INSIDE://hutong-$(NODE).hutong.hutong.svc:9092
            - --listener-security-protocol-map=INSIDE:SASL_SSL
            - --ssl-certificate=/etc/hutong/tls/tls.crt
            - --ssl-key=/etc/hutong/tls/tls.key
            - --peer-certificate=/etc/hutong/peer/tls.crt
            - --peer-key=/etc/hutong/peer/tls.key
            - --peer-ca=/etc/hutong/peer/ca.crt
            - --bootstrap-user=admin
            - --bootstrap-password-file=/etc/hutong/admin/password
          ports:
            - {name: metrics, containerPort: 9644}
          # A pod is ready once its replicas count. No probe may kill a node that recovers.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            limits:
              memory: 6Gi
            requests:
              cpu: 2
              memory: 6Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/hutong}
            # Without subPath, so that a node sees a new certificate.
            - {name: tls, mountPath: /etc/hutong/tls}
            - {name: peer, mountPath: /etc/hutong/peer}
            - {name: admin, mountPath: /etc/hutong/admin}
      volumes:
        - name: tls
          secret: {secretName: hutong-tls, defaultMode: 0440}
        - name: peer
          secret: {secretName: hutong-peer, defaultMode: 0440}
        - name: admin
          secret: {secretName: hutong-admin, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "100Gi"}

---
# Source: hutong/templates/secrets.yaml
# Its secrets belong to no release, so they stay with the volumes.
apiVersion: batch/v1
kind: Job
metadata:
  name: hutong-secrets-2959e35a
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: hutong
        app.kubernetes.io/name: hutong
      annotations: {}
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        fsGroup: 9092
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: hutong-secrets
      containers:
        - name: secrets
          args: ["cert","create-secrets","--host=hutong,hutong.hutong,hutong.hutong.svc,hutong.hutong.svc.cluster.local,*.hutong.hutong.svc","--random-password=hutong-admin","--certificate=hutong-peer","--certificate=hutong-tls"]
          image: "localhost/hutong"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 1Gi}}

---
# Source: hutong/templates/setup.yaml
# No hook, since new pods only get ready after it. A job can't change, so each revision has another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: hutong-setup-ba047c2d
  namespace: "hutong"
  labels:
    app.kubernetes.io/name: hutong
    app.kubernetes.io/instance: "hutong"
spec:
  backoffLimit: 4
  # A mistake in the file doesn't pass with time.
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [2]}}]}
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: hutong
        app.kubernetes.io/name: hutong
      annotations: {}
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        fsGroup: 9092
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      containers:
        - name: acl
          args: ["acl","enable"]
          image: "localhost/hutong"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 1Gi}}
          envFrom: [{configMapRef: {name: hutong, optional: true}}]
          env:
            - {name: HUTONG_BOOTSTRAP, value: "hutong-0.hutong.hutong.svc:9092,hutong.hutong.svc:9092"}
            - {name: HUTONG_SSL_CA, value: /etc/hutong/tls/ca.crt}
            - {name: HUTONG_USER, value: admin}
            - {name: HUTONG_PASSWORD_FILE, value: /etc/hutong/admin/password}
          volumeMounts:
            - {name: work, mountPath: /work}
            - {name: tls, mountPath: /etc/hutong/tls}
            - {name: admin, mountPath: /etc/hutong/admin}
      initContainers:
        - name: cluster
          args: ["cluster","grow","$(PEERS)","--wait=86400"]
          image: "localhost/hutong"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 1Gi}}
          envFrom: [{configMapRef: {name: hutong, optional: true}}]
          env:
            - {name: HUTONG_BOOTSTRAP, value: "hutong-0.hutong.hutong.svc:9092,hutong.hutong.svc:9092"}
            - {name: HUTONG_SSL_CA, value: /etc/hutong/tls/ca.crt}
            - {name: HUTONG_USER, value: admin}
            - {name: HUTONG_PASSWORD_FILE, value: /etc/hutong/admin/password}
          volumeMounts:
            - {name: work, mountPath: /work}
            - {name: tls, mountPath: /etc/hutong/tls}
            - {name: admin, mountPath: /etc/hutong/admin}
      volumes:
        - {"emptyDir":{},"name":"work"}
        - name: tls
          secret: {secretName: hutong-tls, items: [{key: ca.crt, path: ca.crt}]}
        - name: admin
          secret: {secretName: hutong-admin, defaultMode: 0440}
