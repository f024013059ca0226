# For kind, minikube and k3d: one node, one gateway, no keys.
#
# Generated from deploy/helm by make generate.

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-gateway}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringmod-node
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ringmod-node}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod
spec:
  type: ClusterIP
  sessionAffinity: ClientIP # readahead needs each client at one gateway
  selector: {app: ringmod-gateway}
  ports:
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: ringmod-node
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before they are ready
  selector: {app: ringmod-node}
  ports:
    - {name: grpc, port: 8082}
    - {name: gossip, port: 8083}
    - {name: gossip-udp, port: 8083, protocol: UDP}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringmod-gateway
spec:
  replicas: 1
  selector:
    matchLabels: {app: ringmod-gateway}
  template:
    metadata:
      labels:
        app: ringmod-gateway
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
      terminationGracePeriodSeconds: 45 # preStop, then downloads have 30 s to finish
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-gateway}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod:0.10.0
          args: # --view-from instead of --join, so that gateways need no gossip key
            - gateway
            - --view-from=ringmod-node:8082
            - --region=default
            - --http-addr=:8080
            - --admin-addr=:8081
            - --insecure
            - --cluster=$(POD_NAMESPACE)
            - --zip-memory=128MiB
          env: # CACHE_DIRECTORY is the default of --cache-dir, for the saved state and the keys of OIDC issuers
            - name: CACHE_DIRECTORY
              value: "/var/lib/ringmod"
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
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
      volumes:
        - name: tmp
          emptyDir: {}
        - name: state
          emptyDir: {}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringmod-node
spec:
  serviceName: ringmod-node
  replicas: 1
  podManagementPolicy: Parallel # start together after an outage; rolling updates are still one at a time
  selector:
    matchLabels: {app: ringmod-node}
  template:
    metadata:
      labels:
        app: ringmod-node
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
      terminationGracePeriodSeconds: 45 # downloads have 30 s to finish, then upstream fetches have 5 s
      topologySpreadConstraints: # keep the replicas of a module on different machines
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          minDomains: 1000 # more than any cluster has; otherwise pods could double up once every machine has one
          labelSelector:
            matchLabels: {app: ringmod-node}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ringmod-node}
      containers:
        - name: ringmod
          image: ghcr.io/ringmod/ringmod-direct:0.10.0
          args:
            - node
            - --node-id=$(POD_NAME)
            - --advertise-addr=$(POD_IP)
            - --join=ringmod-node:8083
            - --region=default
            - --grpc-addr=:8082
            - --gossip-addr=:8083
            - --admin-addr=:8081
            - --data-dir=/var/lib/ringmod
            - --insecure
            - --cluster=$(POD_NAMESPACE)
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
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
              cpu: 50m
              memory: 128Mi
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
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
