# Mirrors topics of the Strimzi cluster "east" to the Strimzi cluster "west", with one process beside each broker. docs/guide/kubernetes.md#strimzi has
# the commands, also those for the Secret truemirror-source.
image:
  repository: registry.example.org/truemirror

destination:
  bootstrap_servers: [west-kafka-bootstrap:9093]
  security:
    protocol: SSL
    ca_file: /etc/truemirror-destination/ca.crt
    cert_file: /etc/truemirror-destination/user.crt
    key_file: /etc/truemirror-destination/user.key

mirrors:
  east-to-west:
    source:
      bootstrap_servers: [kafka.east.example.org:9094]
      security:
        protocol: SSL
        ca_file: /etc/truemirror-source/ca.crt
        cert_file: /etc/truemirror-source/user.crt
        key_file: /etc/truemirror-source/user.key
    topics:
      include: [orders, payments-.*]

secrets:
  # Strimzi writes both Secrets. The second has the name of the release.
  destination:
    - {name: west-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  source: truemirror-source

besideBrokers:
  label: strimzi.io/pod-name
  pods:
    "0": west-broker-0
    "1": west-broker-1
    "2": west-broker-2

strimzi:
  cluster: west
