apiVersion: v2
name: raftd
description: A Raft-replicated, totally ordered log with HTTP and Kafka interfaces
type: application
version: 0.7.0-dev
appVersion: 0.7.0-dev
kubeVersion: ">=1.27.0-0"
