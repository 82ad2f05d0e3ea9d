apiVersion: v2
name: ottla
description: A Kafka-compatible cluster that balances itself when it grows or shrinks
type: application
version: 0.3.0
appVersion: 0.3.0
keywords: [kafka, streaming]
