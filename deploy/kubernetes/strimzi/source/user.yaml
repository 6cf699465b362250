# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# The user of truemirror at the source, with the rights that its mirrors need: docs/reference/permissions.md.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: truemirror
  labels:
    strimzi.io/cluster: "eu"
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: "orders"}
        operations: [Read, Describe, DescribeConfigs]
      - resource: {type: topic, name: "payments-", patternType: prefix}
        operations: [Read, Describe, DescribeConfigs]
      - resource: {type: topic, name: "__mirror_state"}
        operations: [Read, Describe]
      - resource: {type: group, name: "*"}
        operations: [Describe, DescribeConfigs]
      - resource: {type: cluster}
        operations: [Describe]
