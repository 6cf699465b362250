# Mirrors topics of the Strimzi cluster "eu" to the Strimzi cluster "us", with one process beside each broker. docs/guide/kubernetes.md#strimzi has
# the commands, also those for the Secret truemirror-source.
image:
  repository: registry.example.org/truemirror

destination:
  bootstrap_servers: [us-kafka-bootstrap:9093]
  security:
    protocol: SSL
    ca_file: /etc/truemirror-destination/ca.crt
    cert_file: /etc/truemirror-destination/user.crt
    key_file: /etc/truemirror-destination/user.key

mirrors:
  eu-to-us:
    source:
      bootstrap_servers: [kafka.eu.example.org:9094]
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
    - {name: us-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  source: truemirror-source

besideBrokers:
  label: strimzi.io/pod-name
  pods:
    "0": us-broker-0
    "1": us-broker-1
    "2": us-broker-2

strimzi:
  cluster: us
