# Values beyond those of the examples, for tests/repository/packaging/helm.rs.
image: {repository: r.example.org/t, tag: "1", pullPolicy: Always}
imagePullSecrets: [{name: pull}]
destination:
  bootstrap_servers: [d.example.org:9092, e.example.org:9092]
  security: {protocol: SASL_SSL, username: "007", password_env: PASSWORD}
mirrors:
  gone: null
  a:
    source: {bootstrap_servers: [s.example.org:9092]}
    topics: {include: ['orders\.v1', 'a\..*', '.*'], exclude: [], replication_factor: -1}
    fill: {prefix_limit: 20000000000}
    groups: {sync: false, include: ["ä \"<b>' #:"]}
    policy: {on_divergence: recreate}
    quotas: {sync: true}
    acls: {include: ["*"]}
  b:
    source: {bootstrap_servers: [t.example.org:9092]}
    topics: {include: [x], on_unselected: stop}
config:
  state: {topic: state, replication_factor: 1}
  http: {bind: "[::]:8443", tls: {cert_file: /etc/truemirror-http/tls.crt, key_file: /etc/truemirror-http/tls.key}}
secrets: {http: tls}
besideBrokers: {namespace: brokers, pods: {0: kafka-0, 11: kafka-11}}
strimzi: {cluster: us, extraAcls: [{resource: {type: cluster}, operations: [ClusterAction]}]}
serviceAccount: {create: true, annotations: {a: b}}
serviceMonitor: {enabled: true, labels: {release: p}, endpoint: {scheme: https}}
networkPolicy: {extraIngress: [{ports: [{port: 9095}]}]}
env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: s, key: p}}}]
podAnnotations: {a: b}
podLabels: {c: d}
priorityClassName: high
nodeSelector: {e: f}
tolerations: [{operator: Exists}]
affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {g: h}}}]}}
