# The values of the site "us", beside those of pair.yaml.
site: us

secrets:
  # Strimzi writes both Secrets. The second has the name of the release.
  us:
    - {name: us-cluster-ca-cert, keys: [ca.crt]}
    - {name: truemirror, keys: [user.crt, user.key]}
  # A copy of the same keys from the other site.
  eu: truemirror-eu

strimzi:
  cluster: us
