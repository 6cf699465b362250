# The user of truemirror at the source, which only reads: docs/permissions.md.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: truemirror
  labels:
    strimzi.io/cluster: eu
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: orders}
        operations: &topic [Read, Describe, DescribeConfigs]
      - resource: {type: topic, name: payments-, patternType: prefix}
        operations: *topic
      - resource: {type: group, name: "*"}
        operations: [Describe, DescribeConfigs]
