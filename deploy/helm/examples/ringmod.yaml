# Three nodes with persistent volumes, and two gateways. First create the Secrets ringmod-node and ringmod-gateway
# (see docs/deploy/kubernetes.md), and adjust the image, upstream, storage size and replica counts.

settings:
  upstream: https://mirror.example.com
