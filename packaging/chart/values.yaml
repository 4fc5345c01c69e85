# docs/start/kubernetes.md is the manual of this chart.

# The name and tag under which you have pushed the image.
image: localhost/hutong
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# One node without TLS and logins, whatever `replicas` says. It can't be changed later.
open: false
replicas: 3
# Each shard takes a CPU and a port, from 9092 on.
shards: 2
# A node sizes its caches by the limit of memory. With two shards, 6Gi give the journal cache about 2 GiB, or 1.5 GiB
# with a bucket. With 2Gi, a shard caches less than 48 MiB. These figures are computed.
# A limit of CPU would pause shards for tens of milliseconds.
resources:
  requests: {cpu: 2, memory: 6Gi}
  limits: {memory: 6Gi}
storage:
  size: 100Gi
  className: ""

# More options of `hutong serve`, such as `journal-bytes: 4Gi`. Settings of the cluster belong into `apply`.
serve: {}

apply:
  # The text of a file for `hutong apply`, which runs after each change: --set-file apply.file=shop.toml
  file: ""
  # A secret whose keys are the names of that file's password files.
  passwords: ""
  # The kinds to delete if the file lacks them: topics, settings, users, acls, quotas. A topic with records stays.
  delete: []
  # Whether the file's settings may delete records at once, as a shorter retention does. If not, the job fails then.
  execute: false

# Secrets of your own, or of cert-manager. A job makes those that aren't named. Pods notice a change within minutes.
# Before you move to a secret of another CA, put both CAs into the ca.crt of both secrets.
secrets:
  # tls.crt, tls.key and ca.crt, for NAME.NAMESPACE.svc and *.NAME.NAMESPACE.svc.
  tls: ""
  # The same for the nodes among themselves. Its CA must sign nothing else.
  peer: ""
  # The `password` of the super user admin. Jobs log in with it, so change it in the cluster first, and then here.
  admin: ""
# For a lost password. Commands in a pod then need no login, and no job checks, grows or applies anything.
# They also see only their pod's node, so `hutong cluster status` misses the other leaders. Clients aren't affected.
rescue: false

# Copies on one machine would fail together. Turn this off to try the chart on one.
onePodPerMachine: true
# The label of a pod that has its zone, such as topology.kubernetes.io/zone. Pods are spread by the same label of the
# machines. Kubernetes must copy it to the pods (PodTopologyLabelsAdmission).
zoneLabel: ""
nodeSelector: {}
priorityClassName: ""
tolerations: []
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  # On OpenShift, set this to null.
  fsGroup: 9092
  fsGroupChangePolicy: OnRootMismatch
  # This profile forbids io_uring, so nodes use epoll. docs/start/install.md has one that allows it.
  seccompProfile: {type: RuntimeDefault}

# A listener for clients outside of Kubernetes. Each pod gets a Service, to which *.POD.DOMAIN must be passed through.
outside:
  domain: ""
  port: 443
  # The parentRefs of a TLSRoute for each pod, if a Gateway does that. The route's version is v1, or v1alpha2 if the
  # cluster serves only that. `helm template` then needs --api-versions gateway.networking.k8s.io/v1alpha2/TLSRoute.
  gateways: []

# Records over HTTP at port 8082, with the TLS and the logins of the other clients: docs/use/http.md.
# Callers use https://NAME.NAMESPACE.svc:8082, which also leads to pods that aren't ready. The Service NAME-http only
# leads to ready pods, so point an Ingress or a Gateway at it. The certificate of its backends has the first name.
http:
  enabled: false
  # The web sites whose scripts may call it, such as https://shop.example.
  origins: []
  # Further names under which an open node answers, such as that of an Ingress.
  hosts: []

# The schema registry at port 8081, with the same TLS and logins: docs/use/schemas.md. Its values mean the same as above.
# Its Service for ready pods is NAME-registry.
registry:
  enabled: false
  origins: []
  hosts: []

# Who may connect, besides the chart's own pods. Each is a `from` of a NetworkPolicy, and an empty one lets all in.
networkPolicy:
  enabled: true
  clients: []
  # The metrics need no login.
  metrics:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

# A PodMonitor and the alerts for the Prometheus operator, and the dashboard for Grafana's sidecar.
monitoring:
  enabled: false
  labels: {}

# For old records and automatic backups: docs/operate/tiered-storage.md.
bucket:
  # Such as s3://NAME/PREFIX?region=eu-west-1. It may also have endpoint, ca and credentials.
  url: ""
  # Its keys become variables, such as AWS_ACCESS_KEY_ID, and files in /etc/hutong/bucket.
  secret: ""
  # An account of yours for credentials=web-identity or container.
  serviceAccount: ""
  # An owner or a backup in the bucket. Pods with empty volumes begin with it, so unset it once they run.
  restore: ""
  # Restore even if the bucket lacks packs. Their records can't be read.
  withoutMissingPacks: false

backup:
  # A volume claim of yours, for backups outside of the bucket.
  claim: ""
  schedule: "17 3 * * *"
  keep: 7
