# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# truemirror's user, with the permissions that `truemirror check --grants --strimzi` prints: docs/reference/permissions.md.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: truemirror
  labels:
    strimzi.io/cluster: "east"
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource: {type: cluster}
        operations: [Describe, DescribeConfigs, IdempotentWrite]
      - resource: {type: group, name: "*"}
        operations: [Describe, DescribeConfigs]
      - resource: {type: topic, name: "__mirror_state"}
        operations: [Describe, Read]
      - resource: {type: topic, name: "__truemirror_state"}
        operations: [Describe, Read]
      - resource: {type: topic, name: "orders"}
        operations: [Describe, DescribeConfigs, Read]
      - resource: {type: topic, name: "payments-", patternType: prefix}
        operations: [Describe, DescribeConfigs, Read]
