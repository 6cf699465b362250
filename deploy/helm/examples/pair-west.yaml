# The values of the site "west", beside those of pair.yaml.
site: west

secrets:
  # Strimzi writes both Secrets. The second has the name of the release.
  west:
    - {name: west-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  # A copy of the same keys from the other site.
  east: truemirror-east

strimzi:
  cluster: west
