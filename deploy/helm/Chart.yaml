apiVersion: v2
name: kvorum
description: A cluster of Kvorum, an etcd server, whose members join, leave and repair themselves
type: application
# scripts/version.py writes both versions. appVersion is the default tag of the image.
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
