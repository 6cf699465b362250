# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# The user of truemirror at the destination, with the rights that its mirrors need: docs/reference/permissions.md. From Kafka 3.8 on.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: truemirror
  labels:
    strimzi.io/cluster: "us"
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: "orders"}
        operations: [Create, Write, Read, Delete, Describe, Alter, AlterConfigs, DescribeConfigs]
      - resource: {type: topic, name: "payments-", patternType: prefix}
        operations: [Create, Write, Read, Delete, Describe, Alter, AlterConfigs, DescribeConfigs]
      - resource: {type: topic, name: "__mirror_state"}
        operations: [Create, Write, Read, Describe, DescribeConfigs]
      - resource: {type: group, name: "*"}
        operations: [Read, DescribeConfigs, AlterConfigs]
      - resource: {type: cluster}
        operations: [Alter, DescribeConfigs]
