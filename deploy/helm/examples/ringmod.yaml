# Three nodes with persistent volumes, and two gateways. First create the Secrets ringmod-node-key and ringmod-gateway-key
# (see docs/deploy/kubernetes.md), and adjust the image, upstream, storage size and replica counts.

settings:
  upstream: https://mirror.example.com

certificates:
  from: keys
  previous: secret # keeps an installation with certificates running; a new one can omit this
