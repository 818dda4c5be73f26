apiVersion: v2
name: highwater
description: A Kafka-compatible broker built for low tail latency
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.27.0-0"
