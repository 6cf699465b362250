# truemirror creates the copies itself, and Strimzi leaves topics without a KafkaTopic alone. A KafkaTopic of a copy must be unmanaged:
# otherwise the Topic Operator sets back the configs that truemirror holds.
#
# The Topic Operator deletes every config that spec.config does not name. After "truemirror stop", hand the topic over in two steps:
#   truemirror strimzi --cluster west | kubectl apply -f -
#   kubectl annotate kafkatopic orders strimzi.io/managed-
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: orders
  labels:
    strimzi.io/cluster: west
  annotations:
    strimzi.io/managed: "false"
spec:
  # An example: "truemirror strimzi" prints the values of your topic.
  config:
    cleanup.policy: "compact"
    retention.ms: "2592000000"
