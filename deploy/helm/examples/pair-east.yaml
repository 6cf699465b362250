# The values of the site "east", beside those of pair.yaml.
site: east

secrets:
  # Strimzi writes both Secrets. The second has the name of the release.
  east:
    - {name: east-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  # A copy of the same keys from the other site.
  west: truemirror-west

strimzi:
  cluster: east
