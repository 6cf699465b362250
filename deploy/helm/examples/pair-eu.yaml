# The values of the site "eu", beside those of pair.yaml.
site: eu

secrets:
  # Strimzi writes both Secrets. The second has the name of the release.
  eu:
    - {name: eu-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  # A copy of the same keys from the other site.
  us: truemirror-us

strimzi:
  cluster: eu
