apiVersion: v2
name: truemirror
description: Mirrors topics of a Kafka cluster to another with identical offsets
type: application
version: 0.8.0
appVersion: 0.8.0
keywords: [kafka, mirror, replication]
