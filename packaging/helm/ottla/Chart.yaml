apiVersion: v2
name: ottla
description: A Kafka cluster of Ottla nodes
type: application
version: 0.6.0
appVersion: 0.6.0
# Node ids come from the pod index label.
kubeVersion: ">=1.28.0-0"
