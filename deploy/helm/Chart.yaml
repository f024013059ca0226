apiVersion: v2
name: ringmod
description: A distributed cache for Go modules
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
