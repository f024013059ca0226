{{- $edges := false }}
{{- range .Values.regions }}
{{- $gateway := (mergeOverwrite (deepCopy $.Values) (omit . "name")).gateway }}
{{- $edges = or $edges (index ($gateway.settings | default dict) "disk-cache") ($gateway.env).RINGMOD_DISK_CACHE }}
{{- end }}
{{- range .Values.regions }}
{{- $v := mergeOverwrite (deepCopy $.Values) (omit . "name") }}
{{- $name := printf "%s-node%s" $.Release.Name (include "ringmod.suffix" .) }}
{{- $settings := mergeOverwrite (dict "cluster" (include "ringmod.cluster" $)) $v.settings $v.node.settings }}
{{- $trust := include "ringmod.trust" $v.certificates | fromYaml }}
{{- $identity := include "ringmod.identity" (dict "trust" $trust "role" "node" "id" "$(POD_NAME)") }}
{{- $upstream := $settings.upstream | default "direct" | toString }}
{{- $private := and $settings.private (ne (join "," $settings.private) "none") }}
{{- $git := or $v.secrets.credentials $private (contains "direct" $upstream) }}
{{- if $v.node.pod.serviceAccountName }}
{{- /* The annotations of an existing account are unknown, so the archive decides. */}}
{{- $archive := $v.node.settings.archive | default $v.settings.archive | default "" }}
{{- if hasPrefix "azblob:" $archive }}
{{- $_ := merge $v.node.podLabels (dict "azure.workload.identity/use" "true") }}
{{- else if hasPrefix "gs:" $archive }}
{{- $_ := merge $v.node.env (dict "GCE_METADATA_HOST" "metadata.google.internal") }}
{{- end }}
{{- end }}
{{- with ($v.node.serviceAccount).annotations }}
{{- if $v.node.pod.serviceAccountName }}
{{- fail "set either node.serviceAccount.annotations or node.pod.serviceAccountName" }}
{{- end }}
{{- $_ := set $v.node.pod "serviceAccountName" $name }}
{{- if hasKey . "azure.workload.identity/client-id" }}
{{- $_ := set $v.node.podLabels "azure.workload.identity/use" "true" }}
{{- end }}
{{- /* Otherwise Google's library probes for the metadata server once, which can fail while a pod starts. */}}
{{- if hasKey . "iam.gke.io/gcp-service-account" }}
{{- $_ := merge $v.node.env (dict "GCE_METADATA_HOST" "metadata.google.internal") }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  annotations:
    {{- toYaml . | nindent 4 }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before they are ready
  selector: {app: {{ $name }}}
  ports:
    - {name: grpc, port: 8082}
    - {name: gossip, port: 8083}
    - {name: gossip-udp, port: 8083, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $v.node.replicas }}
  podManagementPolicy: Parallel # start together after an outage; rolling updates are still one at a time
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "ringmod.metadata" (dict "name" $name "release" $.Release.Name "of" $v.node) | nindent 6 }}
    spec:
      {{- include "ringmod.pod" $v.node | nindent 6 }}
      terminationGracePeriodSeconds: {{ if $edges }}60{{ else }}45{{ end }} # downloads have 30 s to finish, then upstream fetches have 5 s
      topologySpreadConstraints: # keep the replicas of a module on different machines
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ $v.node.spread }}
          {{- if eq $v.node.spread "DoNotSchedule" }}
          minDomains: 1000 # more than any cluster has; otherwise pods could double up once every machine has one
          {{- end }}
          labelSelector:
            matchLabels: {app: {{ $name }}}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: {{ $name }}}
      containers:
        - name: ringmod
          image: {{ $v.image.repository }}{{ if $git }}-direct{{ end }}:{{ $v.image.tag | default $.Chart.AppVersion }}
          args:
            - node
            - --node-id=$(POD_NAME)
            - --advertise-addr=$(POD_IP)
            {{- range include "ringmod.seeds" $ | fromYamlArray }}
            - --join={{ . }}:8083
            {{- end }}
            - --region={{ .name }}
            - --grpc-addr=:8082
            - --gossip-addr=:8083
            - --admin-addr=:8081
            - --data-dir=/var/lib/ringmod
            {{- if not $trust.optional }}
            {{- $identity | indent 12 }}
            {{- end }}
            {{- if $v.secrets.credentials }}
            - --credentials=/etc/ringmod-credentials/credentials.yaml
            {{- end }}
            {{- include "ringmod.flags" $settings | indent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- if $trust.optional }}
            {{- include "ringmod.defaults" $identity | indent 12 }}
            {{- end }}
            {{- include "ringmod.env" $v.node.env | indent 12 }}
          {{- with $v.secrets.archive }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          ports:
            - {name: admin, containerPort: 8081}
            - {name: grpc, containerPort: 8082}
            - {name: gossip, containerPort: 8083}
            - {name: gossip-udp, containerPort: 8083, protocol: UDP}
          {{- include "ringmod.container" $v.node | nindent 10 }}
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
          {{- if $edges }}
          lifecycle:
            preStop:
              sleep: {seconds: 15} # edges that are deleted at the same time need a node to deregister
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringmod}
            - {name: tmp, mountPath: /tmp}
            {{- include "ringmod.identityMounts" $trust | indent 12 }}
            {{- if $v.secrets.credentials }}
            - {name: credentials, mountPath: /etc/ringmod-credentials, readOnly: true}
            {{- end }}
            {{- with $v.node.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- include "ringmod.identityVolumes" (dict "trust" $trust "role" "node" "release" $.Release.Name) | indent 8 }}
        {{- if eq $trust.files "cert-manager" }}
        - name: certs
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ $.Release.Name }}-node, items: [{key: gossip.key, path: gossip.key}]}
              {{- range until (int $v.node.replicas) }}
              {{- $pod := printf "%s-%d" $name . }}
              {{- include "ringmod.certificate" (dict "authority" (eq . 0) "secret" (printf "%s-cert" $pod) "file" (printf "node-%s" $pod)) | nindent 14 }}
              {{- end }}
        {{- end }}
        {{- with $v.secrets.credentials }}
        - name: credentials
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with $v.node.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $v.node.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ $v.node.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
{{- end }}
