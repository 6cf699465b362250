# The values of the chart, with their defaults. More: docs/guide/kubernetes.md
#
# destination, mirrors and config become truemirror.toml, and use its settings: docs/reference/configuration.md.

image:
  # Required. Build the image from the Dockerfile, and push it to your registry.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  pullPolicy: ""
imagePullSecrets: []

# The [destination] section.
destination:
  # Required.
  bootstrap_servers: []
  # security:
  #   protocol: SASL_SSL
  #   ca_file: /etc/truemirror-destination/ca.crt
  #   username: truemirror
  #   password_file: /etc/truemirror-destination/password
  # takeover:
  #   controllers: [controller-0.example.org:9093]
  #   broker_id: 900
  #   bind: 0.0.0.0:9096   # brokers get the address of the pod

# The [[mirror]] sections, by name. At least one is required. Changes take effect without a restart.
# With strimzi.cluster, policy.fence_standby is false unless you set it: docs/guide/kubernetes.md#keep-the-write-fence.
mirrors: {}
  # east-to-west:
  #   source:
  #     bootstrap_servers: [kafka.east.example.org:9092]
  #   topics:
  #     include: [orders, payments-.*]

# For a pair: the name of this release's local cluster. Both sites have the same destination, mirrors and config, with a name in
# destination and in the source; config.site.NAME has site-specific settings. secrets, besideBrokers and strimzi.cluster are those of each
# site: docs/guide/kubernetes.md#deploy-a-pair.
site: ""

# All other sections. A change here or in destination restarts the pods.
config:
  # One pod listens for commands on 127.0.0.1:9494. Several pods use mutual TLS: docs/guide/kubernetes.md#certificates-of-the-pods.
  listener: {}
  # The network policy protects this port, which changes nothing.
  http:
    bind: 0.0.0.0:9495
    insecure: true

# Existing Secrets. The entry NAME becomes the directory /etc/truemirror-NAME. truemirror reads changed files without a restart.
secrets: {}
  # All keys of a Secret:
  # source: truemirror-source
  # Several Secrets, or only some keys:
  # destination:
  #   - {name: west-cluster-ca-cert, keys: [ca.crt]}
  #   - {name: truemirror}
  # Your own tls.crt, tls.key and ca.crt for several pods:
  # listener: truemirror-pods

# The number of pods, unless besideBrokers names pods.
replicas: 1

# One pod on the node of each broker of the destination. Each pod gets the partitions of its broker first.
besideBrokers:
  # The pod of each broker, by node.id.
  pods: {}
    # "0": west-broker-0
  # The label that has the name of a broker's pod. Strimzi: strimzi.io/pod-name.
  label: statefulset.kubernetes.io/pod-name
  # The namespace of the brokers. Default: that of the release.
  namespace: ""

# A KafkaUser with the name of the release and the ACLs that the mirrors need.
strimzi:
  # The name of the Kafka resource. Without it the chart has no user.
  cluster: ""
  # Or "source": docs/guide/kubernetes.md#strimzi.
  side: destination
  # Or "scram-sha-512".
  authentication: tls
  # The topics for the ACLs, each as NAME or PREFIX.*. Default: topics.include of all mirrors.
  topics: []
  # Additional operations, as in `truemirror check --for`: drill, failback, switch, replay. A pair gets the ACLs for all four.
  for: []
  # More entries for authorization.acls.
  extraAcls: []

networkPolicy:
  # Without the policy, any pod can read the metrics and the status page.
  enabled: true
  # The namespace that may access the metrics and the status page.
  monitoringNamespace: monitoring
  # The brokers, as the entries of "from" in a NetworkPolicy. Required for takeovers.
  brokers: []
  extraIngress: []

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Fields of the endpoint, for example scheme, tlsConfig and authorization.
  endpoint:
    interval: 15s

# The alerts of docs/runbook/alerts.md for this release. Needs the Prometheus operator.
prometheusRule:
  enabled: false
  labels: {}
  # The label matchers of the pods' metrics. Default: job="RELEASE", namespace="NAMESPACE", as the ServiceMonitor sets them.
  selector: ""
  # The names of alerts to leave out.
  disabled: []

# Before an upgrade, a Job runs `truemirror check --offline` with the new values. If it fails, the pods stay as they are.
checkBeforeUpgrade: true

# For a cloud identity of the pods.
serviceAccount:
  create: false
  # Default with create: the name of the release.
  name: ""
  annotations: {}

# The row "memory" of `truemirror check` gives the memory that a pod needs: docs/guide/install.md#memory.
# This limit holds 5,000 topics with 15,000 partitions and 12,500 groups.
resources:
  requests:
    cpu: 250m
    memory: 128Mi
  limits:
    memory: 768Mi

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  # Lets the process read the secrets.
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

# With OrderedReady an upgrade never replaces a pod that is not ready, for example after a wrong address.
podManagementPolicy: Parallel

env: []
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
clusterDomain: cluster.local
