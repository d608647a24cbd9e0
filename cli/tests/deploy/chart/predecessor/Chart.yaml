apiVersion: v2
name: predecessor
description: Three members of etcd with the names, labels, user and paths that Bitnami's chart gives them
version: 1.0.0
