# Three regions in one Kubernetes cluster, with an Ingress per region, private modules, token authentication,
# an archive and alerts. All regions use the Secrets ringmod-node-key and ringmod-gateway-key.
#
# Generated from deploy/helm by make generate.

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-gateway-berlin
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-gateway-berlin}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-gateway-lisbon
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-gateway-lisbon}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-gateway-oslo
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-gateway-oslo}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-node-berlin
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-node-berlin}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-node-lisbon
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-node-lisbon}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-node-oslo
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-node-oslo}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-berlin
spec:
  type: ClusterIP
  sessionAffinity: ClientIP # readahead needs each client at one gateway
  selector: {app: ringmod-gateway-berlin}
  ports:
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-lisbon
spec:
  type: ClusterIP
  sessionAffinity: ClientIP # readahead needs each client at one gateway
  selector: {app: ringmod-gateway-lisbon}
  ports:
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-oslo
spec:
  type: ClusterIP
  sessionAffinity: ClientIP # readahead needs each client at one gateway
  selector: {app: ringmod-gateway-oslo}
  ports:
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-metrics
  labels: {app: ringmod-metrics}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/part-of: ringmod}
  ports:
    - {name: admin, port: 8081}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-node-berlin
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before they are ready
  selector: {app: ringmod-node-berlin}
  ports:
    - {name: grpc, port: 8082}
    - {name: gossip, port: 8083}
    - {name: gossip-udp, port: 8083, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-node-lisbon
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before they are ready
  selector: {app: ringmod-node-lisbon}
  ports:
    - {name: grpc, port: 8082}
    - {name: gossip, port: 8083}
    - {name: gossip-udp, port: 8083, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-node-oslo
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before they are ready
  selector: {app: ringmod-node-oslo}
  ports:
    - {name: grpc, port: 8082}
    - {name: gossip, port: 8083}
    - {name: gossip-udp, port: 8083, protocol: UDP}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringmod-gateway-berlin
spec:
  replicas: 2
  selector:
    matchLabels: {app: ringmod-gateway-berlin}
  template:
    metadata:
      labels:
        app: ringmod-gateway-berlin
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: berlin
      terminationGracePeriodSeconds: 45 # preStop, then downloads have 30 s to finish
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-gateway-berlin}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod:0.10.0
          args: # --view-from instead of --join, so that gateways need no gossip key
            - gateway
            - --view-from=ringmod-node-berlin:8082
            - --view-from=ringmod-node-lisbon:8082
            - --view-from=ringmod-node-oslo:8082
            - --region=berlin
            - --http-addr=:8080
            - --admin-addr=:8081
            - --cluster-key-file=/etc/ringmod-key/gateway.key
            - --auth-file=/etc/ringmod-tokens/tokens
            - --public-url=https://go.berlin.example.com
            - --cluster=ringmod
            - --private=git.example.com
            - --trusted-proxies=10.244.8.0/24
            - --upstream=https://mirror.example.com
            - --zip-memory=128MiB
          env: # CACHE_DIRECTORY is the default of --cache-dir, for the saved state and the keys of OIDC issuers
            - name: CACHE_DIRECTORY
              value: "/var/lib/ringmod"
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 384Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /-/available, port: admin} # passes without nodes if the gateway can serve from upstream
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6 # a brief outage of all nodes must not remove all gateways
          lifecycle:
            preStop:
              sleep: {seconds: 5} # keep accepting connections until the Service removes this endpoint
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: state, mountPath: /var/lib/ringmod}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: tokens, mountPath: /etc/ringmod-tokens, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: state
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-gateway-key, items: [{key: gateway.key, path: gateway.key}], defaultMode: 0440}
        - name: tokens
          secret: {secretName: ringmod-tokens, defaultMode: 0440}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringmod-gateway-lisbon
spec:
  replicas: 2
  selector:
    matchLabels: {app: ringmod-gateway-lisbon}
  template:
    metadata:
      labels:
        app: ringmod-gateway-lisbon
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: lisbon
      terminationGracePeriodSeconds: 45 # preStop, then downloads have 30 s to finish
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-gateway-lisbon}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod:0.10.0
          args: # --view-from instead of --join, so that gateways need no gossip key
            - gateway
            - --view-from=ringmod-node-berlin:8082
            - --view-from=ringmod-node-lisbon:8082
            - --view-from=ringmod-node-oslo:8082
            - --region=lisbon
            - --http-addr=:8080
            - --admin-addr=:8081
            - --cluster-key-file=/etc/ringmod-key/gateway.key
            - --auth-file=/etc/ringmod-tokens/tokens
            - --public-url=https://go.lisbon.example.com
            - --cluster=ringmod
            - --private=git.example.com
            - --trusted-proxies=10.244.8.0/24
            - --upstream=https://mirror.example.com
            - --zip-memory=128MiB
          env: # CACHE_DIRECTORY is the default of --cache-dir, for the saved state and the keys of OIDC issuers
            - name: CACHE_DIRECTORY
              value: "/var/lib/ringmod"
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 384Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /-/available, port: admin} # passes without nodes if the gateway can serve from upstream
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6 # a brief outage of all nodes must not remove all gateways
          lifecycle:
            preStop:
              sleep: {seconds: 5} # keep accepting connections until the Service removes this endpoint
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: state, mountPath: /var/lib/ringmod}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: tokens, mountPath: /etc/ringmod-tokens, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: state
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-gateway-key, items: [{key: gateway.key, path: gateway.key}], defaultMode: 0440}
        - name: tokens
          secret: {secretName: ringmod-tokens, defaultMode: 0440}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringmod-gateway-oslo
spec:
  replicas: 1
  selector:
    matchLabels: {app: ringmod-gateway-oslo}
  template:
    metadata:
      labels:
        app: ringmod-gateway-oslo
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: oslo
      terminationGracePeriodSeconds: 45 # preStop, then downloads have 30 s to finish
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-gateway-oslo}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod:0.10.0
          args: # --view-from instead of --join, so that gateways need no gossip key
            - gateway
            - --view-from=ringmod-node-berlin:8082
            - --view-from=ringmod-node-lisbon:8082
            - --view-from=ringmod-node-oslo:8082
            - --region=oslo
            - --http-addr=:8080
            - --admin-addr=:8081
            - --cluster-key-file=/etc/ringmod-key/gateway.key
            - --auth-file=/etc/ringmod-tokens/tokens
            - --public-url=https://go.oslo.example.com
            - --cluster=ringmod
            - --private=git.example.com
            - --trusted-proxies=10.244.8.0/24
            - --upstream=https://mirror.example.com
            - --zip-memory=128MiB
          env: # CACHE_DIRECTORY is the default of --cache-dir, for the saved state and the keys of OIDC issuers
            - name: CACHE_DIRECTORY
              value: "/var/lib/ringmod"
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 384Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /-/available, port: admin} # passes without nodes if the gateway can serve from upstream
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6 # a brief outage of all nodes must not remove all gateways
          lifecycle:
            preStop:
              sleep: {seconds: 5} # keep accepting connections until the Service removes this endpoint
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: state, mountPath: /var/lib/ringmod}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: tokens, mountPath: /etc/ringmod-tokens, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: state
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-gateway-key, items: [{key: gateway.key, path: gateway.key}], defaultMode: 0440}
        - name: tokens
          secret: {secretName: ringmod-tokens, defaultMode: 0440}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringmod-node-berlin
spec:
  serviceName: ringmod-node-berlin
  replicas: 2
  podManagementPolicy: Parallel # start together after an outage; rolling updates are still one at a time
  selector:
    matchLabels: {app: ringmod-node-berlin}
  template:
    metadata:
      labels:
        app: ringmod-node-berlin
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: berlin
      terminationGracePeriodSeconds: 45 # downloads have 30 s to finish, then upstream fetches have 5 s
      topologySpreadConstraints: # keep the replicas of a module on different machines
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          minDomains: 1000 # more than any cluster has; otherwise pods could double up once every machine has one
          labelSelector:
            matchLabels: {app: ringmod-node-berlin}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-node-berlin}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod-direct:0.10.0
          args:
            - node
            - --node-id=$(POD_NAME)
            - --advertise-addr=$(POD_IP)
            - --join=ringmod-node-berlin:8083
            - --join=ringmod-node-lisbon:8083
            - --join=ringmod-node-oslo:8083
            - --region=berlin
            - --grpc-addr=:8082
            - --gossip-addr=:8083
            - --admin-addr=:8081
            - --data-dir=/var/lib/ringmod
            - --cluster-key-file=/etc/ringmod-key/node.key
            - --credentials=/etc/ringmod-credentials/credentials.yaml
            - --archive=s3://modules/go
            - --cluster=ringmod
            - --private=git.example.com
            - --upstream=https://mirror.example.com
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          envFrom:
            - secretRef: {name: ringmod-archive}
          ports:
            - {name: admin, containerPort: 8081}
            - {name: grpc, containerPort: 8082}
            - {name: gossip, containerPort: 8083}
            - {name: gossip-udp, containerPort: 8083, protocol: UDP}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringmod}
            - {name: tmp, mountPath: /tmp}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: credentials, mountPath: /etc/ringmod-credentials, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-node-key, items: [{key: node.key, path: node.key}], defaultMode: 0440}
        - name: credentials
          secret: {secretName: ringmod-credentials, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringmod-node-lisbon
spec:
  serviceName: ringmod-node-lisbon
  replicas: 2
  podManagementPolicy: Parallel # start together after an outage; rolling updates are still one at a time
  selector:
    matchLabels: {app: ringmod-node-lisbon}
  template:
    metadata:
      labels:
        app: ringmod-node-lisbon
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: lisbon
      terminationGracePeriodSeconds: 45 # downloads have 30 s to finish, then upstream fetches have 5 s
      topologySpreadConstraints: # keep the replicas of a module on different machines
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          minDomains: 1000 # more than any cluster has; otherwise pods could double up once every machine has one
          labelSelector:
            matchLabels: {app: ringmod-node-lisbon}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-node-lisbon}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod-direct:0.10.0
          args:
            - node
            - --node-id=$(POD_NAME)
            - --advertise-addr=$(POD_IP)
            - --join=ringmod-node-berlin:8083
            - --join=ringmod-node-lisbon:8083
            - --join=ringmod-node-oslo:8083
            - --region=lisbon
            - --grpc-addr=:8082
            - --gossip-addr=:8083
            - --admin-addr=:8081
            - --data-dir=/var/lib/ringmod
            - --cluster-key-file=/etc/ringmod-key/node.key
            - --credentials=/etc/ringmod-credentials/credentials.yaml
            - --archive=s3://modules/go
            - --cluster=ringmod
            - --private=git.example.com
            - --upstream=https://mirror.example.com
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          envFrom:
            - secretRef: {name: ringmod-archive}
          ports:
            - {name: admin, containerPort: 8081}
            - {name: grpc, containerPort: 8082}
            - {name: gossip, containerPort: 8083}
            - {name: gossip-udp, containerPort: 8083, protocol: UDP}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringmod}
            - {name: tmp, mountPath: /tmp}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: credentials, mountPath: /etc/ringmod-credentials, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-node-key, items: [{key: node.key, path: node.key}], defaultMode: 0440}
        - name: credentials
          secret: {secretName: ringmod-credentials, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringmod-node-oslo
spec:
  serviceName: ringmod-node-oslo
  replicas: 1
  podManagementPolicy: Parallel # start together after an outage; rolling updates are still one at a time
  selector:
    matchLabels: {app: ringmod-node-oslo}
  template:
    metadata:
      labels:
        app: ringmod-node-oslo
        app.kubernetes.io/part-of: ringmod
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # service links would add RINGMOD_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        topology.kubernetes.io/region: oslo
      terminationGracePeriodSeconds: 45 # downloads have 30 s to finish, then upstream fetches have 5 s
      topologySpreadConstraints: # keep the replicas of a module on different machines
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          minDomains: 1000 # more than any cluster has; otherwise pods could double up once every machine has one
          labelSelector:
            matchLabels: {app: ringmod-node-oslo}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-node-oslo}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod-direct:0.10.0
          args:
            - node
            - --node-id=$(POD_NAME)
            - --advertise-addr=$(POD_IP)
            - --join=ringmod-node-berlin:8083
            - --join=ringmod-node-lisbon:8083
            - --join=ringmod-node-oslo:8083
            - --region=oslo
            - --grpc-addr=:8082
            - --gossip-addr=:8083
            - --admin-addr=:8081
            - --data-dir=/var/lib/ringmod
            - --cluster-key-file=/etc/ringmod-key/node.key
            - --credentials=/etc/ringmod-credentials/credentials.yaml
            - --archive=s3://modules/go
            - --cluster=ringmod
            - --fetch=remote
            - --private=git.example.com
            - --upstream=https://mirror.example.com
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          envFrom:
            - secretRef: {name: ringmod-archive}
          ports:
            - {name: admin, containerPort: 8081}
            - {name: grpc, containerPort: 8082}
            - {name: gossip, containerPort: 8083}
            - {name: gossip-udp, containerPort: 8083, protocol: UDP}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringmod}
            - {name: tmp, mountPath: /tmp}
            - {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
            - {name: credentials, mountPath: /etc/ringmod-credentials, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: ringmod-node-key, items: [{key: node.key, path: node.key}], defaultMode: 0440}
        - name: credentials
          secret: {secretName: ringmod-credentials, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ringmod-berlin
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: 500m
    nginx.ingress.kubernetes.io/proxy-next-upstream: error timeout http_503
    nginx.ingress.kubernetes.io/proxy-next-upstream-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-next-upstream-tries: "2"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/upstream-hash-by: $remote_addr$upstream_addr
spec:
  ingressClassName: nginx
  tls:
    - hosts: [go.berlin.example.com]
      secretName: ringmod-berlin-tls
  rules:
    - host: go.berlin.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: ringmod-berlin, port: {name: http}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ringmod-lisbon
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: 500m
    nginx.ingress.kubernetes.io/proxy-next-upstream: error timeout http_503
    nginx.ingress.kubernetes.io/proxy-next-upstream-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-next-upstream-tries: "2"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/upstream-hash-by: $remote_addr$upstream_addr
spec:
  ingressClassName: nginx
  tls:
    - hosts: [go.lisbon.example.com]
      secretName: ringmod-lisbon-tls
  rules:
    - host: go.lisbon.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: ringmod-lisbon, port: {name: http}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ringmod-oslo
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: 500m
    nginx.ingress.kubernetes.io/proxy-next-upstream: error timeout http_503
    nginx.ingress.kubernetes.io/proxy-next-upstream-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-next-upstream-tries: "2"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/upstream-hash-by: $remote_addr$upstream_addr
spec:
  ingressClassName: nginx
  tls:
    - hosts: [go.oslo.example.com]
      secretName: ringmod-oslo-tls
  rules:
    - host: go.oslo.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: ringmod-oslo, port: {name: http}}}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ringmod
  labels:
    release: prometheus
spec:
  groups:
  - name: ringmod
    rules:
    - expr: |
        max by (cluster, namespace, release, instance) (ringmod_health{namespace="default",release="ringmod",reason="no-nodes"}) == 1
          and on (cluster, namespace, release) (up{namespace="default",release="ringmod",job="ringmod"} == 1 unless on (cluster, namespace, release, instance) ringmod_health{namespace="default",release="ringmod",reason="no-nodes"} == 1)
      record: ringmod:cut_off
    - expr: |
        sum by (cluster, namespace, release, instance) (
          increase(ringmod_http_requests_total{namespace="default",release="ringmod",status=~"5..",kind!~"health|api|vulndb|ui"}[5m])
            or increase(ringmod_http_timeouts_total{namespace="default",release="ringmod",wait="queue"}[5m])
            or -increase(ringmod_http_ignored_errors_total{namespace="default",release="ringmod"}[5m])
        )
      record: ringmod:failures:increase5m
    - expr: ringmod:failures:increase5m{namespace="default",release="ringmod"} / sum
        by (cluster, namespace, release, instance) (increase(ringmod_http_requests_total{namespace="default",release="ringmod",kind!~"health|api|vulndb|ui"}[5m]))
      record: ringmod:failures:ratio5m
    - expr: |
        (
          ringmod:failures:ratio5m{namespace="default",release="ringmod"} and on (cluster, namespace, release, instance) ringmod_http_failing_modules{namespace="default",release="ringmod"} > 1 and (
            ringmod:failures:ratio5m{namespace="default",release="ringmod"} > 0.05
              or ringmod:failures:increase5m{namespace="default",release="ringmod"} / sum by (cluster, namespace, release, instance) (increase(ringmod_http_requests_total{namespace="default",release="ringmod",cache!="hit",kind!~"health|api|vulndb|ui"}[5m])) > 0.25
          )
          or ringmod:failures:ratio5m{namespace="default",release="ringmod"} > 0.05 and ringmod:failures:increase5m{namespace="default",release="ringmod"} >= 3 unless on (cluster, namespace, release, instance) ringmod_http_failing_modules{namespace="default",release="ringmod"}
        ) unless ringmod:cut_off{namespace="default",release="ringmod"}
      record: ringmod:failing_gateway:ratio5m
    - expr: max by (cluster, namespace, release, reason) (max_over_time(ringmod_health{namespace="default",release="ringmod",reason=~"upstream-(down|empty|held|queue)|sumdb-down|host-down|no-route"}[3m]))
        == 1
      record: ringmod:source_problem:max3m
    - alert: RingmodNoGateway
      annotations:
        cause: All gateways are down or unscheduled, or Prometheus does not scrape them
          in the job `ringmod`.
        cure: Start a gateway. If one is running, check the targets in Prometheus.
        runbook: docs/operate/monitoring.md#prometheus
        summary: No gateway reports metrics, so module downloads are probably failing
      expr: |
        count by (cluster, namespace, release, job) (up{namespace="default",release="ringmod",job="ringmod"} or count_over_time(ringmod_http_requests_in_flight{namespace="default",release="ringmod",job="ringmod"}[1h]))
          unless on (cluster, namespace, release) ringmod_http_requests_in_flight{namespace="default",release="ringmod",job="ringmod"}
          or on () absent(ringmod_http_requests_in_flight{namespace="default",release="ringmod",job="ringmod"})
      for: 5m
      labels:
        severity: page
    - alert: RingmodUpstreamDown
      annotations:
        cause: An upstream, code host or checksum database is down, blocked or empty,
          or requests wait for it until they time out.
        cure: '{{ with printf `ringmod_health_info{reason=%q,cluster=%q,namespace=%q,release=%q}`
          $labels.reason $labels.cluster $labels.namespace $labels.release | query }}{{
          . | first | label "fix" }} {{ end }}Run `ringmod status` for the error, and
          test the source''s URL from a node. If requests wait, also check the timeout
          of the load balancer.'
        runbook: docs/operate/troubleshooting.md#502-bad-gateway
        summary: Some uncached modules cannot be fetched ({{ $labels.reason }}){{ range
          printf `max by (host) ( ringmod_upstream_host_state{cluster=%[1]q,namespace=%[2]q,release=%[3]q}
          > 0 or increase(ringmod_upstream_requests_total{cluster=%[1]q,namespace=%[2]q,release=%[3]q,status=~"0|403|429|5.."}[5m])
          > 0 )` $labels.cluster $labels.namespace $labels.release | query }}; errors
          from {{ .Labels.host }}{{ end }}
      expr: |
        ringmod:source_problem:max3m{namespace="default",release="ringmod",reason=~"upstream-down|sumdb-down|host-down|no-route"} and on (cluster, namespace, release) sum by (cluster, namespace, release) (
          max_over_time(ringmod:failures:increase5m{namespace="default",release="ringmod"}[5m])
            or increase(ringmod_http_requests_total{namespace="default",release="ringmod",status="403",cache="miss"}[10m])
            or increase(ringmod_http_timeouts_total{namespace="default",release="ringmod",wait="source"}[10m])
        ) >= 2
        or on (cluster, namespace, release) ringmod:source_problem:max3m{namespace="default",release="ringmod",reason="upstream-empty"}
        or on (cluster, namespace, release) (
          (
            max by (cluster, namespace, release, reason) (ALERTS{alertname="RingmodUpstreamDown",alertstate="firing",reason=~"upstream-(held|queue)"})
              or on (cluster, namespace, release) ringmod:source_problem:max3m{namespace="default",release="ringmod",reason="upstream-held"}
          ) and on (cluster, namespace, release) max_over_time(ringmod:failing_gateway:ratio5m{namespace="default",release="ringmod"}[4m])
          or on (cluster, namespace, release) ringmod:source_problem:max3m{namespace="default",release="ringmod",reason="upstream-queue"} and on (cluster, namespace, release) ringmod:failing_gateway:ratio5m{namespace="default",release="ringmod"}
        ) unless on (cluster, namespace, release) ALERTS{alertname="RingmodErrors",alertstate="firing"}
      for: 7m
      labels:
        severity: page
    - alert: RingmodUpstreamQueue
      annotations:
        cause: Clients need more uncached files than the limits for this host allow.
        cure: Run `ringmod status` for the current limit. If the host can take more
          load, raise that setting on all members.
        runbook: docs/operate/troubleshooting.md#slow-downloads
        summary: Requests to {{ $labels.host }} keep waiting for the limit that {{ $labels.setting
          }} sets
      expr: |
        max by (cluster, namespace, release, host, setting) (max_over_time(ringmod_upstream_host_longest_wait_seconds{namespace="default",release="ringmod"}[2m])) >= 15
          unless on (cluster, namespace, release) ALERTS{alertname="RingmodUpstreamDown",alertstate="firing"}
      for: 20m
      labels:
        severity: ticket
    - alert: RingmodChecksumDatabaseRefused
      annotations:
        cause: The checksum database, or a proxy in front of it, returns data that fails
          verification.
        cure: Check for a proxy between the nodes and the database, and fix or bypass
          it.
        runbook: docs/operate/troubleshooting.md#checksum-mismatch
        summary: '{{ $labels.sumdb }} returned inconsistent data ({{ $labels.reason
          }}), so new modules are rejected'
      expr: sum by (cluster, namespace, release, sumdb, reason) (increase(ringmod_sumdb_refused_total{namespace="default",release="ringmod",reason!="older"}[10m]))
        > 0
      labels:
        severity: page
    - alert: RingmodCopiesUnreachable
      annotations:
        cause: Several nodes are down at the same time.
        cure: Restart the nodes that `ringmod status` lists as down, or all if it cannot
          connect, starting with one whose data is intact.
        runbook: docs/operate/troubleshooting.md#503-service-unavailable
        summary: Some modules have no reachable replica ({{ $labels.reason }})
      expr: max by (cluster, namespace, release, reason) (ringmod_health{namespace="default",release="ringmod",reason=~"no-nodes|copies-unreachable"}
        unless on (cluster, namespace, release, instance) ringmod:cut_off{namespace="default",release="ringmod"})
        == 1
      for: 5m
      labels:
        severity: page
    - alert: RingmodGatewayCutOff
      annotations:
        cause: A firewall or a broken link separates a gateway from all nodes, or they
          reject its key. Private modules fail there unless it is an edge, and public
          ones if it cannot reach upstream.
        cure: Check the gateway's log for connection errors, and restore its path to
          the nodes. Until then, take it out of the load balancer.
        runbook: docs/operate/troubleshooting.md#503-service-unavailable
        summary: The nodes are running, but cannot be reached from{{ range printf `ringmod:cut_off{cluster=%q,namespace=%q,release=%q}`
          $labels.cluster $labels.namespace $labels.release | query }} {{ .Labels.instance
          }}{{ end }}
      expr: count by (cluster, namespace, release) (ringmod:cut_off{namespace="default",release="ringmod"})
        > 1 or on (cluster, namespace, release) ringmod:cut_off{namespace="default",release="ringmod"}
      for: 5m
      labels:
        severity: page
    - alert: RingmodSettingsMissing
      annotations:
        cause: The settings were never applied, the nodes have lost them, or a new region
          cannot reach the others.
        cure: Run `ringmod status`. Restore the link or a backup, or run `ringmod settings
          apply` with the current --auth-file and --rules, or off for none.
        runbook: docs/reference/health-codes.md#settings-missing
        summary: A gateway refuses modules, because the shared tokens or rules that
          it requires are missing
      expr: max by (cluster, namespace, release, reason) (ringmod_health{namespace="default",release="ringmod",reason="settings-missing"}
        unless on (cluster, namespace, release, instance) ringmod:cut_off{namespace="default",release="ringmod"})
        == 1
      for: 5m
      labels:
        severity: page
    - alert: RingmodErrors
      annotations:
        cause: A source fails for some modules, a gateway cannot reach enough nodes,
          or a load balancer times out too early.
        cure: Run `ringmod status`, and check the `err` and `queue_ms` keys of the `request`
          lines in the gateway log.
        runbook: docs/operate/troubleshooting.md#502-bad-gateway
        summary: Builds fail with a 5xx status, or time out in a queue{{ range printf
          `ringmod:failing_gateway:ratio5m{cluster=%q,namespace=%q,release=%q}` $labels.cluster
          $labels.namespace $labels.release | query }}; {{ .Value | humanizePercentage
          }} of requests to {{ .Labels.instance }}{{ end }}
      expr: |
        (
          (
            max by (cluster, namespace, release, instance) (ALERTS{alertname="RingmodErrors"})
              or on (cluster, namespace, release) topk by (cluster, namespace, release) (1, ringmod:failing_gateway:ratio5m{namespace="default",release="ringmod"})
          ) and on (cluster, namespace, release) ringmod:failing_gateway:ratio5m{namespace="default",release="ringmod"}
          or max by (cluster, namespace, release, instance) (ALERTS{alertname="RingmodErrors",alertstate="firing"})
            and on (cluster, namespace, release) max_over_time(ringmod:failing_gateway:ratio5m{namespace="default",release="ringmod"}[4m])
        )
        unless on (cluster, namespace, release) ALERTS{alertname=~"Ringmod(UpstreamDown|ChecksumDatabaseRefused|CopiesUnreachable|SettingsMissing)",alertstate="firing"}
      for: 9m
      labels:
        severity: page
    - alert: RingmodProcessDown
      annotations:
        cause: The process has exited or hangs, or its machine is down or unreachable.
        cure: Restart it. If a node is permanently lost, run `ringmod forget` to start
          re-replication.
        runbook: docs/operate/scaling.md#replace-a-failed-node
        summary: '{{ $labels.instance }} is down'
      expr: up{namespace="default",release="ringmod",job="ringmod"} == 0
      for: 10m
      labels:
        severity: ticket
    - alert: RingmodCrashLoop
      annotations:
        cause: The process keeps exiting, or is killed for lack of memory, and its supervisor
          restarts it.
        cure: Read the end of its log before a restart, and the kernel's log. If it
          lacks memory, raise its limit.
        runbook: docs/deploy/sizing.md#size-a-node
        summary: '{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes'
      expr: changes(process_start_time_seconds{namespace="default",release="ringmod",job="ringmod"}[30m])
        >= 4 and changes(process_start_time_seconds{namespace="default",release="ringmod",job="ringmod"}[9m])
        > 0
      labels:
        severity: ticket
    - alert: RingmodRegionDown
      annotations:
        cause: The regions are partitioned, or all nodes in one region are down.
        cure: Restore the network link or restart the nodes. Each region keeps serving
          cached modules, and no data moves.
        runbook: docs/deploy/multi-region.md#failover
        summary: No node in one of the regions is reachable from the others
      expr: max by (cluster, namespace, release) (ringmod_health{namespace="default",release="ringmod",reason="region-down"})
        == 1
      for: 10m
      labels:
        severity: ticket
    - alert: RingmodDiskFails
      annotations:
        cause: Other files have filled the file system, or the disk is faulty.
        cure: Run `ringmod status` for the cause. Free disk space, or replace the disk
          and restart the node.
        runbook: docs/operate/troubleshooting.md#disk-full-or-failing
        summary: The disk of {{ $labels.instance }} is full or failing, so new modules
          are not stored
      expr: ringmod_disk_read_only{namespace="default",release="ringmod"} == 1 or ringmod_disk_dead{namespace="default",release="ringmod"}
        == 1
      for: 5m
      labels:
        severity: ticket
    - alert: RingmodModulesLost
      annotations:
        cause: The disk has corrupted files, and neither another node nor upstream has
          the original content.
        cure: Run `ringmod scrub` to list the files, and replace the disk.
        runbook: docs/operate/integrity.md
        summary: '{{ $labels.instance }} has {{ $value }} corrupt files that cannot
          be repaired'
      expr: ringmod_scrub_lost_objects{namespace="default",release="ringmod"} > 0
      for: 1h
      labels:
        severity: ticket
    - alert: RingmodCertificateEnds
      annotations:
        cause: The certificate has not been renewed. After it expires, connections are
          rejected and builds fail.
        cure: Renew it with `ringmod certs --renew` or your CA, and replace the file.
          No restart is needed.
        runbook: docs/deploy/certificates.md#rotate-a-certificate
        summary: The {{ $labels.use }} certificate of {{ $labels.instance }} expires
          in {{ $value | humanizeDuration }}
      expr: |
        min by (cluster, namespace, release, instance, use) (ringmod_certificate_expiry_timestamp_seconds{namespace="default",release="ringmod"}) - time() < 30 * 86400
        and on (cluster, namespace, release, instance) max by (cluster, namespace, release, instance) (ringmod_health{namespace="default",release="ringmod",reason=~"certificate-.*"}) == 1
        unless on (cluster, namespace, release, instance, use) ringmod_certificate_expiring{namespace="default",release="ringmod"} == 0
      for: 1h
      labels:
        severity: ticket
    - alert: RingmodCredentialsRejected
      annotations:
        cause: A token or key has expired or was revoked, or its account has lost its
          access.
        cure: Replace the token or key, or restore its account's access on the host.
          `ringmod status` names the host and its error. No restart is needed.
        runbook: docs/reference/health-codes.md#credentials-rejected
        summary: The credentials for {{ $labels.entry }} are rejected, so new private
          versions cannot be fetched
      expr: max by (cluster, namespace, release, entry) (ringmod_credentials_rejected{namespace="default",release="ringmod"})
        > 0
      for: 5m
      labels:
        severity: ticket
    - alert: RingmodNewVulnerabilities
      annotations:
        cause: In the last 24 hours, a new record matched a version in use, or a client
          started to use an affected version.
        cure: Search the node logs for `new vulnerability finding`, and run `ringmod
          vuln ID` for the fixed version and the users.
        runbook: docs/operate/monitoring.md#vulnerability-findings
        summary: '{{ $value }} new vulnerability findings affect module versions in
          use'
      expr: max by (cluster, namespace, release) (max_over_time(ringmod_vuln_new_findings{namespace="default",release="ringmod"}[1h]))
        > 0
      labels:
        severity: ticket
    - alert: RingmodVulnDBStale
      annotations:
        cause: Refreshes have failed for 6 hours, or the data is more than 30 days old,
          so recent advisories are missing.
        cure: Check the node logs and the sources in `--vulndb`. In an offline cluster,
          import a newer database.
        runbook: docs/operate/monitoring.md#vulnerability-findings
        summary: The vulnerability database has not been updated for {{ $value | humanizeDuration
          }}
      expr: |
        min by (cluster, namespace, release) (ringmod_vulndb_age_seconds{namespace="default",release="ringmod"}) > 30 * 86400
          or (time() - max by (cluster, namespace, release) (ringmod_vulndb_last_check_timestamp_seconds{namespace="default",release="ringmod"}) > 6 * 3600
            and sum by (cluster, namespace, release) (increase(ringmod_vulndb_refresh_failures_total{namespace="default",release="ringmod"}[6h])) > 0)
      for: 1h
      labels:
        severity: ticket
    - alert: RingmodRulesDiffer
      annotations:
        cause: A gateway has another rules file or none, or could not reload a changed
          file.
        cure: Compare the RULES column of `ringmod status`, and give all gateways the
          same `--rules` file.
        runbook: docs/guides/rules.md#operate-the-rules
        summary: The gateways enforce {{ $value }} different sets of rules
      expr: count by (cluster, namespace, release) (count by (cluster, namespace, release,
        digest) (ringmod_rules_info{namespace="default",release="ringmod"} unless on
        (cluster, namespace, release, instance) ringmod_own_settings{namespace="default",release="ringmod"}))
        > 1
      for: 15m
      labels:
        severity: ticket
    - alert: RingmodTokensDiffer
      annotations:
        cause: A change of the token file has not reached every gateway, so a revoked
          token may still work.
        cure: Compare the TOKENS column of `ringmod status`. Give all gateways the same
          tokens, or set `--own-settings` on those that should differ.
        runbook: docs/operate/monitoring.md#gateways-that-differ
        summary: The gateways have different tokens{{ range printf `ringmod_tokens_info{cluster=%q,namespace=%q,release=%q}`
          $labels.cluster $labels.namespace $labels.release | query }}; {{ .Labels.instance
          }} has {{ .Labels.digest }}{{ end }}
      expr: |
        count by (cluster, namespace, release) (count by (cluster, namespace, release, digest) (
          ringmod_tokens_info{namespace="default",release="ringmod",digest!~"none|unknown"} unless on (cluster, namespace, release, instance) ringmod_own_settings{namespace="default",release="ringmod"})) > 1
      for: 15m
      labels:
        severity: ticket
    - alert: RingmodGatewayOpen
      annotations:
        cause: The gateway has neither `--auth-file` nor tokens from the shared settings.
        cure: Stop it, or give it the tokens. If it should be open, set `--own-settings`.
        runbook: docs/operate/monitoring.md#gateways-that-differ
        summary: '{{ $labels.instance }} serves modules without a token, unlike other
          gateways'
      expr: |
        (ringmod_tokens_info{namespace="default",release="ringmod",digest="none"} unless on (cluster, namespace, release, instance) ringmod_own_settings{namespace="default",release="ringmod"})
        and on (cluster, namespace, release) (ringmod_tokens_info{namespace="default",release="ringmod",digest!~"none|unknown"} unless on (cluster, namespace, release, instance) ringmod_own_settings{namespace="default",release="ringmod"})
      for: 5m
      labels:
        severity: page
    - alert: RingmodReloadFailed
      annotations:
        cause: A changed file is invalid or unreadable, so its previous content stays
          in use.
        cure: Run `ringmod status` for the error, and correct the file. No restart is
          needed.
        runbook: docs/operate/monitoring.md#files-that-fail-to-reload
        summary: '{{ $labels.instance }} cannot reload the file for {{ $labels.file
          }}'
      expr: ringmod_reload_failed{namespace="default",release="ringmod"} > 0
      for: 5m
      labels:
        severity: ticket
    - alert: RingmodIssuerDown
      annotations:
        cause: The identity provider is down or unreachable, or its URL in the token
          file is wrong.
        cure: Run `ringmod status` for the error, and test the connection from a gateway
          that it names.
        runbook: docs/reference/health-codes.md#issuer-down
        summary: '{{ $value }} of the gateways cannot get the keys of {{ $labels.issuer
          }}'
      expr: count by (cluster, namespace, release, issuer) (ringmod_issuer_down{namespace="default",release="ringmod"}
        > 0)
      for: 5m
      labels:
        severity: ticket
    - alert: RingmodSettingsOutdated
      annotations:
        cause: A member lacks the current revision, two revisions conflict, or the settings
          came from a backup.
        cure: Run `ringmod status`, and then `ringmod settings apply` with the current
          --auth-file and --rules, or off for none.
        runbook: docs/reference/health-codes.md#cluster-settings-differ
        summary: The shared settings may be outdated ({{ or $labels.instance $labels.reason
          }})
      expr: |
        (
          max by (cluster, namespace, release, reason) (ringmod_health{namespace="default",release="ringmod",reason=~"settings-(conflict|restored)|cluster-settings-differ"} unless on (cluster, namespace, release, instance) ringmod:cut_off{namespace="default",release="ringmod"}) == 1
          or on (cluster, namespace, release) max by (cluster, namespace, release, instance) (ringmod_settings_revision{namespace="default",release="ringmod"} or ringmod_build_info{namespace="default",release="ringmod"} * 0)
            < on (cluster, namespace, release) group_left max by (cluster, namespace, release) (ringmod_settings_revision{namespace="default",release="ringmod"})
        ) unless on (cluster, namespace, release) ALERTS{alertname="RingmodSettingsMissing",alertstate="firing"}
      for: 15m
      labels:
        severity: ticket
    - alert: RingmodRegionCopyBehind
      annotations:
        cause: A region with `--copy all` is too small, cannot reach another region,
          or copies too slowly.
        cure: Run `ringmod status`. Add disk space, restore the link or raise `--copy-rate`.
        runbook: docs/deploy/multi-region.md#a-region-that-has-everything
        summary: A region with --copy all is {{ $value | humanizeDuration }} behind
          the other regions
      expr: max by (cluster, namespace, release) (ringmod_copy_lag_seconds{namespace="default",release="ringmod"}
        > 900)
      for: 5m
      labels:
        severity: ticket
    - alert: RingmodCapacityLow
      annotations:
        cause: Evicted modules are being fetched again, or those in regular use would
          not fit after the loss of a node, or soon will not.
        cure: Raise `--disk-limit` or add nodes, as `ringmod status` advises.
        runbook: docs/deploy/sizing.md#capacity-planning
        summary: A region needs more disk space for the modules in use
      expr: max by (cluster, namespace, release, reason) (ringmod_health{namespace="default",release="ringmod",reason=~"capacity-low|evicting-early"})
        == 1
      for: 1h
      labels:
        severity: ticket
    - alert: RingmodDegraded
      annotations:
        cause: A problem has not cleared automatically, such as a mismatched setting,
          a blocked port, or a source that is down while no build needs it.
        cure: '{{ with printf `ringmod_health_info{reason=%q,cluster=%q,namespace=%q,release=%q}`
          $labels.reason $labels.cluster $labels.namespace $labels.release | query }}{{
          . | first | label "fix" }} {{ end }}Run `ringmod status` for the details.'
        runbook: docs/reference/health-codes.md#codes
        summary: The cluster stays degraded ({{ $labels.reason }})
      expr: |
        max by (cluster, namespace, release, reason) (
          ringmod_health{namespace="default",release="ringmod",
            reason!~"no-nodes|copies-unreachable|region-down|copy-(behind|full)|capacity-low|evicting-early|upstream-(queue|empty)|disk-read-only|credentials-rejected|settings-(conflict|restored|missing)|cluster-settings-differ|certificate-.*|sumdb-(down|refused)",
            reason!~"node-(joining|leaving)|copies-(missing|unchecked|late)|index-rebuilding|route-slow|wrong-content|clone-repeated|archive-evicted"
          } == 1
          or ringmod_health{namespace="default",release="ringmod"} == 1 and ringmod_health{namespace="default",release="ringmod",reason=~"node-(joining|leaving)|copies-(missing|unchecked|late)|index-rebuilding|route-slow|wrong-content|clone-repeated|archive-evicted"} offset 45m == 1
        )
        unless on (cluster, namespace, release, reason) ALERTS{alertname="RingmodUpstreamDown",alertstate="firing"}
        unless on (cluster, namespace, release, reason) (
          ringmod_health{namespace="default",release="ringmod",reason="gateway-errors"} and on (cluster, namespace, release) (
            ALERTS{alertname=~"Ringmod(Errors|UpstreamDown)",alertstate="firing"} or max by (cluster, namespace, release) (ringmod_http_failing_modules{namespace="default",release="ringmod"}) == 1
          )
          or ringmod_health{namespace="default",release="ringmod",reason=~"gateway-(down|without-nodes)"} and on (cluster, namespace, release) ALERTS{alertname=~"Ringmod(GatewayCutOff|RegionDown)",alertstate="firing"}
          or ringmod_health{namespace="default",release="ringmod",reason="node-down"} and on (cluster, namespace, release) ALERTS{alertname="RingmodCrashLoop"}
        )
      for: 15m
      labels:
        severity: ticket
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: ringmod
  labels:
    release: prometheus
spec:
  selector:
    matchLabels: {app: ringmod-metrics}
  endpoints:
    - port: admin
      relabelings: # labels that the rules and the dashboard expect
        - {targetLabel: job, replacement: ringmod}
        - {targetLabel: release, replacement: "ringmod"}
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
