apiVersion: v2
name: ringmod
description: A distributed cache for Go modules
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.30.0-0"
