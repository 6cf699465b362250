# A pair of the Strimzi clusters "eu" and "us", of which "eu" is active at first. Both sites install these values, together with
# pair-eu.yaml or pair-us.yaml. docs/guide/kubernetes.md#a-pair has the commands.
image:
  repository: registry.example.org/truemirror

destination:
  name: us
  bootstrap_servers: [kafka.us.example.org:9094]
  security:
    protocol: SSL
    ca_file: /etc/truemirror-us/ca.crt
    cert_file: /etc/truemirror-us/user.crt
    key_file: /etc/truemirror-us/user.key

mirrors:
  eu-to-us:
    source:
      name: eu
      bootstrap_servers: [kafka.eu.example.org:9094]
      security:
        protocol: SSL
        ca_file: /etc/truemirror-eu/ca.crt
        cert_file: /etc/truemirror-eu/user.crt
        key_file: /etc/truemirror-eu/user.key
    topics:
      include: [orders, payments-.*]
    # Fences the standby with an ACL for User:*. The User Operator would remove the ACLs of policy.fence_standby, which name its users.
    read_only: acl
