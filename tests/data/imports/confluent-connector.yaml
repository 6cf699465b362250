apiVersion: platform.confluent.io/v1beta1
kind: Connector
metadata:
  name: eu-to-us
spec:
  class: org.apache.kafka.connect.mirror.MirrorSourceConnector
  taskMax: 1
  configs:
    source.cluster.alias: eu
    source.cluster.bootstrap.servers: eu.example.org:9092
    target.cluster.alias: us
    target.cluster.bootstrap.servers: us.example.org:9092
    topics: orders
