apiVersion: v2
name: raftd
description: A Raft-replicated, totally ordered log with HTTP and Kafka interfaces
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
