# Three nodes with two shards each, for Kubernetes 1.28 or later. Clients log in with SCRAM over TLS,
# and nodes know each other by certificates. ../start/containers.md makes the namespace and the secrets.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  namespace: hutong
spec:
  clusterIP: None
  # The nodes must find each other before they can get ready.
  publishNotReadyAddresses: true
  selector: {app: hutong}
  ports:
    - {name: shard-0, port: 9092}
    - {name: shard-1, port: 9093}
---
apiVersion: v1
kind: Service
metadata:
  name: bootstrap
  namespace: hutong
spec:
  # Full disks make all pods unready, and clients must still read and delete.
  publishNotReadyAddresses: true
  selector: {app: hutong}
  ports:
    - {name: shard-0, port: 9092}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hutong
  namespace: hutong
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: hutong}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hutong
  namespace: hutong
spec:
  serviceName: nodes
  replicas: 3
  # The first node has no majority by itself, so the others must not wait for it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: hutong}
  template:
    metadata:
      labels: {app: hutong}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          # Copies on one machine would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: hutong}
      securityContext:
        runAsNonRoot: true
        fsGroup: 9092
        fsGroupChangePolicy: OnRootMismatch
        # This profile forbids io_uring, so nodes use epoll. ../start/containers.md has one that allows it.
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: hutong
          # Write here the name under which you have pushed the image.
          image: localhost/hutong
          imagePullPolicy: IfNotPresent
          env:
            - name: NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          args:
            - serve
            - --node-id=$(NODE)
            - --cluster-id=hutong
            - --peers=0@hutong-0.nodes.hutong.svc:9092,1@hutong-1.nodes.hutong.svc:9092,2@hutong-2.nodes.hutong.svc:9092
            - --shards=2
            - --listeners=INSIDE://0.0.0.0:9092
            - --advertised-listeners=INSIDE://hutong-$(NODE).nodes.hutong.svc:9092
            - --listener-security-protocol-map=INSIDE:SASL_SSL
            - --ssl-certificate=/etc/hutong/tls/tls.crt
            - --ssl-key=/etc/hutong/tls/tls.key
            - --peer-certificate=/etc/hutong/peer/tls.crt
            - --peer-key=/etc/hutong/peer/tls.key
            - --peer-ca=/etc/hutong/peer/ca.crt
            - --bootstrap-user=admin
            - --bootstrap-password-file=/etc/hutong/admin/password
            - --metrics=0.0.0.0:9644
          ports:
            - {name: shard-0, containerPort: 9092}
            - {name: shard-1, containerPort: 9093}
            - {name: metrics, containerPort: 9644}
          # A pod is ready once its replicas count. Until then, no update or drain stops another pod.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: "2", memory: 2Gi}
            # The node sizes its caches and queues by this.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/hutong}
            - {name: tls, mountPath: /etc/hutong/tls, readOnly: true}
            - {name: peer, mountPath: /etc/hutong/peer, readOnly: true}
            - {name: admin, mountPath: /etc/hutong/admin, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: tls, defaultMode: 0440}
        - name: peer
          secret: {secretName: peer, defaultMode: 0440}
        - name: admin
          secret: {secretName: admin, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
