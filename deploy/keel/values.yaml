# docs/guides/kubernetes.md is the manual. A value that Bitnami's etcd chart also has means the same here; unsupported.yaml
# lists the others of that chart.

# The number of pods, from 1 to 9. Three members survive one failure, five survive two.
replicaCount: 3
# The first of the two steps that shrink a cluster: the members beyond this number leave, and their pods stay.
shrinkTo: 0
# Lets a single member start empty, or from the archive, after it has lost its volume. An install does not need it.
foundAlone: false

# The backup from which a cluster with empty volumes starts, once: a snapshot (s3://backups/etcd.db) or an archive
# (s3://backups/etcd?deployment=prod/etcd&at=2026-12-24T18:30:00Z). It is only read. archive.existingSecret and
# archive.identitySecret give access to it.
restoreFrom: ""
# The same for a snapshot on a volume that all pods can mount.
startFromSnapshot:
  enabled: false
  existingClaim: ""
  snapshotFilename: ""

# `docker build --target chart` makes it.
image:
  registry: ""
  repository: keel
  tag: ""  # the chart's appVersion
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Objects are named RELEASE-etcd, or RELEASE if that contains "etcd".
nameOverride: etcd
fullnameOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}

logLevel: info
autoCompactionMode: ""
autoCompactionRetention: ""
# A member that cannot serve refuses the calls of all clients, also where they could have waited
# (docs/reference/sick-members.md). auto: off, but an existing cluster keeps what it has.
disconnectClients: auto
# The oldest history is compacted before it fills the quota (docs/reference/compaction.md).
# auto: on after `helm install` on new volumes, and an existing cluster keeps what it has; off under `helm template`.
compactAtQuota: auto
# Any other flag of docs/reference/configuration.md, as a variable: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}]
# An entry replaces the chart's variable of its name.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

auth:
  rbac:
    # Adds the user root and enables authentication, before any client is served.
    create: false
    # With false, the chart refuses a release without `create`.
    allowNoneAuthentication: true
    # Without one of these two, a password is generated and kept in a Secret.
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: ""  # etcd-root-password
  # The tokens of users who have logged in. Signed ones outlive the restart of a member.
  token:
    enabled: true
    type: jwt
    signMethod: RS256
    ttl: 10m
    privateKey:
      existingSecret: ""  # without it, an RSA key is generated and kept in a Secret
      filename: jwt-token.pem
  # TLS for clients, and for peers. The certificate is that of existingSecret, a self-signed one of each member
  # (useAutoTLS), or else one from certManager.issuerRef. The file names are the keys of existingSecret.
  client:
    secureTransport: false
    enableAuthentication: false  # the other side needs a certificate, too
    existingSecret: ""
    useAutoTLS: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""  # ca.crt; naming one acts as enableAuthentication
  peer:
    # auto: `helm install` generates a certificate for a new cluster, and an existing cluster keeps what it has; off
    # under `helm template`. true: it is also generated if there is none of the three above.
    # With false or useAutoTLS, any pod can read all keys at this port. So if clients must authenticate, the chart
    # refuses an `auto` that means off.
    secureTransport: auto
    enableAuthentication: false  # always so, except with useAutoTLS
    # The name that a peer's certificate must have, and no other of its CA may: peer.etcd.NAMESPACE.svc.cluster.local
    allowedHostname: ""
    existingSecret: ""
    useAutoTLS: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""  # ca.crt

certManager:
  issuerRef: {}  # {name: my-ca, kind: ClusterIssuer}; it has to supply ca.crt
  extraDnsNames: []  # of the clients' port

# The continuous backup of docs/reference/archive.md.
archive:
  url: ""
  existingSecret: ""  # its keys become variables, such as AWS_ACCESS_KEY_ID
  interval: ""
  retention: ""
  recipients: []  # age public keys
  # If all volumes are empty, the cluster restores the latest state from its own archive.
  restore: false
  identitySecret: ""  # its key identity.txt holds the private key for that

persistence:
  enabled: true
  storageClass: ""  # "-" means none
  size: 8Gi
  accessModes: [ReadWriteOnce]
  annotations: {}
  labels: {}
  selector: {}
persistentVolumeClaimRetentionPolicy:
  enabled: false
  whenScaled: Retain
  whenDeleted: Retain

service:
  type: ClusterIP
  ports:
    client: 2379
  annotations: {}
containerPorts:
  client: 2379
  peer: 2380
  metrics: 9090  # also for the probes; without TLS

metrics:
  enabled: false  # the annotations prometheus.io/* on the pods
  serviceMonitor:
    enabled: false
    interval: 30s
    additionalLabels: {}
  # The chart's alerts, which need the ServiceMonitor, and further rules.
  prometheusRule:
    enabled: false
    additionalLabels: {}
    rules: []
    runbookUrl: docs/runbooks  # where you host that folder, for the links in the alerts

# With a memory limit, clients get a quarter of it.
resources:
  requests:
    cpu: 100m
    memory: 256Mi

# By default it keeps a majority of the pods.
pdb:
  create: true
  minAvailable: ""
  maxUnavailable: ""
# Members prefer (soft) or need (hard) different nodes, and prefer different zones. `affinity` replaces that.
podAntiAffinityPreset: soft
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

# With OnDelete, a pod gets a change only when you delete it, and an upgrade is allowed while members are down.
updateStrategy:
  type: RollingUpdate
# Leaves out the Job that tries the image and the flags before an upgrade.
skipPreflight: false
# A rollout leaves clients this long to find a member at its new address before it stops the next one. With
# several members, it is the minimum delay of the readiness probe.
minReadySeconds: 20
terminationGracePeriodSeconds: 30
livenessProbe:
  enabled: true
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  enabled: true
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 2

# The Pod Security Standard "restricted". The user is the one that owns the volumes of Bitnami's chart.
podSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
containerSecurityContext:
  enabled: true
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
  seccompProfile:
    type: RuntimeDefault
serviceAccount:
  create: true
  name: ""
  annotations: {}

podLabels: {}
podAnnotations: {}
# An entry replaces the chart's volume of its name, or its mount at the same path.
extraVolumes: []
extraVolumeMounts: []
# Further objects, such as a NetworkPolicy.
extraDeploy: []
