# Default values for the ringmod chart. values.schema.json rejects unknown keys.

image:
  # Nodes that need git and go use this repository with the suffix -direct.
  repository: ghcr.io/ringmod/ringmod
  tag: "" # defaults to the chart's appVersion

# Settings for both nodes and gateways. Keys are flag names without the leading dashes;
# see docs/reference/configuration.md.
settings:
  # The cluster name must match the one in the keys or certificates, and defaults to ringmod. With
  # "certificates.from: none", a new release defaults to RELEASE.NAMESPACE, and an upgrade keeps its name.
  # cluster: ringmod
  upstream: "" # if empty, nodes run the -direct image and use its go command's default

# Each region gets its own nodes and gateways, and can override settings, node, gateway and ingress.
# Resources of the region named "default" have no region suffix, so use that name for the first one.
regions:
  - name: default

node:
  replicas: 3 # pods per region; the replication factor is node.settings.replicas
  settings: {} # flags of 'ringmod node', such as disk-limit, archive, fetch and copy
  env: {} # environment variables: NAME: value, or NAME: {valueFrom: ...}
  # With annotations, the nodes get their own ServiceAccount, named like their StatefulSet. This is how an
  # azblob://, gs:// or s3:// archive uses workload identity; see docs/deploy/kubernetes.md.
  serviceAccount:
    annotations: {}
  storage:
    size: 100Gi
    class: "" # defaults to the cluster's default StorageClass
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  spread: DoNotSchedule # one node per machine; ScheduleAnyway allows several
  pod: {} # extra pod spec fields, such as nodeSelector, tolerations, affinity and imagePullSecrets
  podLabels: {}
  podAnnotations: {}
  volumes: [] # extra pod volumes
  volumeMounts: []

gateway:
  replicas: 2 # set to null if a HorizontalPodAutoscaler manages the count
  # Flags of 'ringmod gateway', such as public-url, web-ui and disk-cache. With shared settings, set auth-file and
  # rules to "cluster", instead of using secrets.tokens and rules below; see docs/guides/access.md.
  settings: {}
  env: {}
  resources:
    requests: {cpu: 500m, memory: 384Mi} # includes zip-memory, which is 128MiB unless you set it or a memory limit
  spread: ScheduleAnyway
  pod: {}
  podLabels: {}
  podAnnotations: {}
  volumes: []
  volumeMounts: []
  service:
    type: ClusterIP
    annotations: {}

# Credentials for mTLS between members. See docs/deploy/kubernetes.md.
certificates:
  # keys:         recommended; you create the Secrets RELEASE-node-key and RELEASE-gateway-key from 'ringmod init'
  # secret:       you create the Secrets RELEASE-node and RELEASE-gateway, with a certificate for each node
  # cert-manager: cert-manager issues the certificates; you create RELEASE-node with only the gossip key
  # none:         mTLS is off, and peers are not authenticated
  from: secret
  previous: "" # secret or cert-manager: with "from: keys", pods keep those certificates during the move
  issuer: {} # cert-manager issuer (name, kind, group); defaults to a CA created for this release

# Names of existing Secrets.
secrets:
  tokens: "" # the token file, under the key "tokens"; see docs/guides/access.md
  hooks: "" # webhook secrets, under the key "hooks"; see docs/guides/private-modules.md
  credentials: "" # credentials.yaml and the files it refers to; see docs/guides/private-modules.md
  archive: "" # environment variables such as AWS_ACCESS_KEY_ID or AZURE_STORAGE_KEY; see docs/guides/archive.md

# The text of the rules file, for the gateways of all regions; see docs/guides/rules.md.
# Set it with --set-file rules=rules.yaml. Gateways reload changes without a restart.
rules: ""

# Ingress for clients outside the Kubernetes cluster. Also set gateway.settings.trusted-proxies to the
# network of the controller's pods, or all clients have the controller's address.
ingress:
  host: "" # for example, go.example.com; if empty, no Ingress is created
  class: ""
  annotations: # for other controllers, see docs/deploy/networking.md
    # Readahead needs each client at one gateway. $upstream_addr is empty on the first attempt; without
    # it, a retry would always reach the same gateway. See docs/deploy/kubernetes.md.
    nginx.ingress.kubernetes.io/upstream-hash-by: $remote_addr$upstream_addr
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600" # requests for uncached files can wait in a queue
    nginx.ingress.kubernetes.io/proxy-next-upstream: error timeout http_503 # a cut-off gateway returns 503
    nginx.ingress.kubernetes.io/proxy-next-upstream-tries: "2"
    nginx.ingress.kubernetes.io/proxy-next-upstream-timeout: "1800" # no retry after a read timeout
    nginx.ingress.kubernetes.io/proxy-body-size: 500m # for ringmod publish
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off" # uploads are streamed, not repeated
  tlsSecret: "" # defaults to RELEASE-tls, which cert-manager creates if an annotation names an issuer

# Scrape configuration and alerting rules for the Prometheus Operator.
monitoring:
  enabled: false
  dashboard: false # also create a ConfigMap for the Grafana dashboard sidecar
  labels: {} # labels that your Prometheus selects, such as release: kube-prometheus-stack
