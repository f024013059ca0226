# For kind, minikube and k3d: one node, one gateway, no keys.

node:
  replicas: 1
  storage: {size: 10Gi}
  resources: {requests: {cpu: 50m, memory: 128Mi}}
gateway:
  replicas: 1
  resources: {requests: {cpu: 50m, memory: 128Mi}}
certificates:
  from: none
