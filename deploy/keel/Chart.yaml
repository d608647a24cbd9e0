apiVersion: v2
name: keel
description: An etcd v3 cluster that bootstraps, repairs and scales itself
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd]
annotations:
  licenses: Apache-2.0
