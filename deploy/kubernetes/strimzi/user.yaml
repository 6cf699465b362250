# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# truemirror's user, with the permissions that `truemirror check --grants --strimzi` prints: docs/reference/permissions.md.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: truemirror
  labels:
    strimzi.io/cluster: "west"
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource: {type: cluster}
        operations: [Alter, Describe, DescribeConfigs]
      - resource: {type: group, name: "*"}
        operations: [AlterConfigs, Delete, DescribeConfigs, Read]
      - resource: {type: topic, name: "__mirror_state"}
        operations: [Create, Describe, DescribeConfigs, Read, Write]
      - resource: {type: topic, name: "__truemirror_state"}
        operations: [Create, Describe, DescribeConfigs, Read, Write]
      - resource: {type: topic, name: "orders"}
        operations: [Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write]
      - resource: {type: topic, name: "payments-", patternType: prefix}
        operations: [Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write]
