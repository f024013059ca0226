# Three nodes with a volume each, and two gateways. docs/deploy/systemd.md says how to make the Secrets ringmod-node and
# ringmod-gateway, which must be there first. Yours to change: image, --upstream, storage, replicas.

settings:
  upstream: https://mirror.example.com
