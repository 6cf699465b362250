# A pair of the Strimzi clusters "east" and "west", of which "east" is active at first. Both sites install these values, together with
# pair-east.yaml or pair-west.yaml. docs/guide/kubernetes.md#deploy-a-pair has the commands.
image:
  repository: registry.example.org/truemirror

destination:
  name: west
  bootstrap_servers: [kafka.west.example.org:9094]
  security:
    protocol: SSL
    ca_file: /etc/truemirror-west/ca.crt
    cert_file: /etc/truemirror-west/user.crt
    key_file: /etc/truemirror-west/user.key

mirrors:
  east-to-west:
    source:
      name: east
      bootstrap_servers: [kafka.east.example.org:9094]
      security:
        protocol: SSL
        ca_file: /etc/truemirror-east/ca.crt
        cert_file: /etc/truemirror-east/user.crt
        key_file: /etc/truemirror-east/user.key
    topics:
      include: [orders, payments-.*]
    # Fences the standby with an ACL for User:*. The User Operator would remove the ACLs of policy.fence_standby, which name its users.
    read_only: acl
