# One process, which is enough to begin:
#
#   helm install truemirror deploy/helm/truemirror -n kafka -f deploy/helm/examples/one.yaml
image:
  repository: registry.example.org/truemirror

destination:
  bootstrap_servers: [kafka.west.example.org:9092]

mirrors:
  east-to-west:
    source:
      bootstrap_servers: [kafka.east.example.org:9092]
    topics:
      include: [orders, payments-.*]
