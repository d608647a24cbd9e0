# The values of Bitnami's etcd chart that this one lacks, each with its reason. They count when they are set, and are
# not empty or false.

# To ignore these would change what the cluster does, or what it is safe from.
refused:
  args: the chart writes the command line; set flags in extraEnvVars
  command: the chart writes the command line; set flags in extraEnvVars
  configuration: a configuration file would replace the chart's flags; set flags in extraEnvVars
  existingConfigmap: a configuration file would replace the chart's flags; set flags in extraEnvVars
  maxProcs: set GOMAXPROCS in extraEnvVars
  diagnosticMode.enabled: the image has no shell; use `kubectl debug`
  lifecycleHooks: a member needs no script at its start or stop, and the image has no shell
  initContainers: a pod has only the server
  sidecars: a pod has only the server
  volumePermissions.enabled: podSecurityContext.fsGroup gives access to the volume
  customLivenessProbe: the probe asks /livez; livenessProbe sets its times
  customReadinessProbe: rollouts rely on /readyz; readinessProbe sets its times
  customStartupProbe: /livez answers from the start
  disasterRecovery.enabled: archive.url backs up continuously
  networkPolicy.enabled: put a NetworkPolicy into extraDeploy
  metrics.podMonitor.enabled: use metrics.serviceMonitor
  metrics.prometheusRule.namespace: all objects are in the release's namespace
  namespaceOverride: all objects are in the release's namespace
  podAffinityPreset: use affinity
  nodeAffinityPreset.type: use affinity or nodeSelector
  extraVolumeClaimTemplates: a member has one volume, so that its log and its state are lost together
  automountServiceAccountToken: the server does not call Kubernetes
  serviceAccount.automountServiceAccountToken: the server does not call Kubernetes

# The cluster works as well without these. The notes of the release name them.
ignored:
  initialClusterState: members find out whether there is a cluster
  initialClusterToken: each bootstrap generates a cluster id
  removeMemberOnContainerTermination: a member leaves only when the cluster shrinks
  preUpgradeJob: the leader removes members
  defrag.enabled: a compaction makes room at once
  podManagementPolicy: it is Parallel, since bootstrapping needs all members
  updateStrategy.rollingUpdate: a rollout restarts all members, one at a time
  startupProbe.enabled: /livez answers from the start
  resourcesPreset: only resources counts
  usePasswordFiles: the password is always a file
  kubeVersion: the chart asks the cluster
  image.debug: only logLevel counts
  metrics.useSeparateEndpoint: metrics always have a port of their own
  persistence.accessMode: only persistence.accessModes counts, as in Bitnami's chart
  service.peerPort: peers use the headless Service
  service.ports.peer: peers use the headless Service
  service.ports.metrics: the headless Service has that port
