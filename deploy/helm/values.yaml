# Everything that may be set. values.schema.json refuses what is not here.

image:
  repository: ghcr.io/ringmod/ringmod # and ringmod-direct, for nodes that need git and a go command
  tag: "" # default: the version that the chart is for

# Settings of nodes and gateways alike: the flags of docs/reference/configuration.md without their dashes.
settings:
  cluster: ringmod
  upstream: "" # default: that of the go command, which is in the image of the nodes then

# Each region has nodes and gateways of its own, and may say anew what stands here under settings, node, gateway and
# ingress. The first one of a cluster is best called default: its objects have no region in their names.
regions:
  - name: default

node:
  replicas: 3
  settings: {} # flags of 'ringmod node', such as disk-limit and archive
  env: {} # variables: HTTPS_PROXY: http://proxy.example.com:3128, or with valueFrom as pods have it
  storage:
    size: 100Gi
    class: "" # default: that of the cluster
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  spread: DoNotSchedule # two nodes on one machine; ScheduleAnyway allows it
  pod: {} # more of the pod: nodeSelector, tolerations, affinity, serviceAccountName, imagePullSecrets…
  podLabels: {}
  podAnnotations: {}
  volumes: [] # as pods have them
  volumeMounts: []

gateway:
  replicas: 2 # null leaves them to a HorizontalPodAutoscaler
  settings: {} # flags of 'ringmod gateway'
  env: {}
  resources:
    requests: {cpu: 500m, memory: 256Mi}
  spread: ScheduleAnyway
  pod: {}
  podLabels: {}
  podAnnotations: {}
  volumes: []
  volumeMounts: []
  service:
    type: ClusterIP
    annotations: {}

# Certificates by which members know each other.
certificates:
  # secret: you make the Secrets RELEASE-node and RELEASE-gateway, see docs/deploy/systemd.md
  # cert-manager: it makes them; RELEASE-node has the gossip key alone
  # none: whatever reaches the pods is believed
  from: secret
  issuer: {} # of cert-manager: name, kind, group. Default: an authority of this release

# Names of Secrets that you have made.
secrets:
  tokens: "" # its key tokens says who may read what, see docs/guides/access.md
  hooks: "" # its key hooks has the secrets of code hosts, see docs/guides/webhooks.md
  credentials: "" # credentials.yaml for private modules and the files that it names, see docs/guides/private-modules.md
  archive: "" # its keys are variables: AWS_ACCESS_KEY_ID and others, see docs/guides/archive-stores.md

# For developers outside the Kubernetes cluster.
ingress:
  host: "" # such as go.example.com; without one there is no Ingress
  class: ""
  annotations: {}
  tlsSecret: "" # default: RELEASE-tls, which cert-manager fills when an annotation names its issuer

# For the Prometheus operator: what to scrape, and alert rules.
monitoring:
  enabled: false
  dashboard: false # a ConfigMap for Grafana's sidecar, too
  labels: {} # by which your Prometheus chooses: release: kube-prometheus-stack
