# One process, which is enough to begin:
#
#   helm install truemirror deploy/helm/truemirror -n kafka -f deploy/helm/examples/one.yaml
image:
  repository: registry.example.org/truemirror

destination:
  bootstrap_servers: [kafka.us.example.org:9092]

mirrors:
  eu-to-us:
    source:
      bootstrap_servers: [kafka.eu.example.org:9092]
    topics:
      include: [orders, payments-.*]
