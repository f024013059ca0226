{{- with .Values.rules }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-rules
data:
  rules.yaml: {{ toJson . }}
{{- end }}
{{- range .Values.regions }}
{{- $v := mergeOverwrite (deepCopy $.Values) (omit . "name") }}
{{- $suffix := include "ringmod.suffix" . }}
{{- $name := printf "%s-gateway%s" $.Release.Name $suffix }}
{{- $settings := mergeOverwrite (dict "cluster" (include "ringmod.cluster" $)) $v.settings $v.gateway.settings }}
{{- /* Without a limit, the default would follow the machine's memory and exceed the request. */}}
{{- if not (or (hasKey $settings "zip-memory") (dig "resources" "limits" "memory" "" $v.gateway)) }}
{{- $_ := set $settings "zip-memory" "128MiB" }}
{{- end }}
{{- $env := merge (dict) ($v.gateway.env | default dict) (dict "CACHE_DIRECTORY" "/var/lib/ringmod") }}
{{- $cacheDir := index $settings "cache-dir" | default $env.RINGMOD_CACHE_DIR | default $env.CACHE_DIRECTORY | toString }}
{{- if and (or (index $settings "disk-cache") $env.RINGMOD_DISK_CACHE) (eq $cacheDir "/var/lib/ringmod") }}
{{- $_ := set $env "RINGMOD_DEFAULT_DISK_CACHE_EPHEMERAL" "true" }}
{{- end }}
{{- $trust := include "ringmod.trust" $v.certificates | fromYaml }}
{{- $identity := include "ringmod.identity" (dict "trust" $trust "role" "gateway" "id" $.Release.Name) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}
  {{- with $v.gateway.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $v.gateway.service.type }}
  {{- if ne $v.gateway.service.type "LoadBalancer" }}{{/* some cloud providers reject affinity */}}
  sessionAffinity: ClientIP # readahead needs each client at one gateway
  {{- end }}
  selector: {app: {{ $name }}}
  ports:
    - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  {{- if ne $v.gateway.replicas nil }}
  replicas: {{ $v.gateway.replicas }}
  {{- end }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "ringmod.metadata" (dict "name" $name "release" $.Release.Name "of" $v.gateway) | nindent 6 }}
    spec:
      {{- include "ringmod.pod" $v.gateway | nindent 6 }}
      terminationGracePeriodSeconds: 45 # preStop, then downloads have 30 s to finish
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ $v.gateway.spread }}
          labelSelector:
            matchLabels: {app: {{ $name }}}
      containers:
        - name: ringmod
          image: {{ $v.image.repository }}:{{ $v.image.tag | default $.Chart.AppVersion }}
          args: # --view-from instead of --join, so that gateways need no gossip key
            - gateway
            {{- range include "ringmod.seeds" $ | fromYamlArray | default (list (printf "%s-node%s" $.Release.Name $suffix)) }}
            - --view-from={{ . }}:8082
            {{- end }}
            - --region={{ .name }}
            - --http-addr=:8080
            - --admin-addr=:8081
            {{- if not $trust.optional }}
            {{- $identity | indent 12 }}
            {{- end }}
            {{- if and $v.secrets.tokens (index $settings "auth-file") }}
            {{- fail "set either secrets.tokens or gateway.settings.auth-file" }}
            {{- end }}
            {{- if and $v.rules (index $settings "rules") }}
            {{- fail "set either rules or gateway.settings.rules" }}
            {{- end }}
            {{- if $v.secrets.tokens }}
            - --auth-file=/etc/ringmod-tokens/tokens
            {{- end }}
            {{- if $v.secrets.hooks }}
            - --hook-secret-file=/etc/ringmod-hooks/hooks
            {{- end }}
            {{- if $v.rules }}
            - --rules=/etc/ringmod-rules/rules.yaml
            {{- end }}
            {{- if and $v.ingress.host (not (index $settings "public-url")) }}
            - --public-url=https://{{ $v.ingress.host }}
            {{- end }}
            {{- include "ringmod.flags" $settings | indent 12 }}
          env: # CACHE_DIRECTORY is the default of --cache-dir, for the saved state and the keys of OIDC issuers
            {{- if $trust.optional }}
            {{- include "ringmod.defaults" $identity | indent 12 }}
            {{- end }}
            {{- include "ringmod.env" $env | indent 12 }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          {{- include "ringmod.container" $v.gateway | nindent 10 }}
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
            {{- include "ringmod.identityMounts" $trust | indent 12 }}
            {{- range $kind := list "tokens" "hooks" }}
            {{- if index $v.secrets $kind }}
            - {name: {{ $kind }}, mountPath: /etc/ringmod-{{ $kind }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- if $v.rules }}
            - {name: rules, mountPath: /etc/ringmod-rules, readOnly: true}
            {{- end }}
            {{- with $v.gateway.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: state
          emptyDir: {}
        {{- include "ringmod.identityVolumes" (dict "trust" $trust "role" "gateway" "release" $.Release.Name) | indent 8 }}
        {{- if eq $trust.files "cert-manager" }}
        - name: certs
          projected:
            defaultMode: 0440
            sources:
              {{- include "ringmod.certificate" (dict "authority" true "secret" (printf "%s-gateway-cert" $.Release.Name) "file" (printf "gateway-%s" $.Release.Name)) | nindent 14 }}
        {{- end }}
        {{- range $kind := list "tokens" "hooks" }}
        {{- with index $v.secrets $kind }}
        - name: {{ $kind }}
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
        {{- if $v.rules }}
        - name: rules
          configMap: {name: {{ $.Release.Name }}-rules}
        {{- end }}
        {{- with $v.gateway.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
{{- with $v.ingress.host }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}
  {{- with $v.ingress.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $v.ingress.class }}
  ingressClassName: {{ . }}
  {{- end }}
  tls:
    - hosts: [{{ . }}]
      secretName: {{ $v.ingress.tlsSecret | default (printf "%s%s-tls" $.Release.Name $suffix) }}
  rules:
    - host: {{ . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $.Release.Name }}{{ $suffix }}, port: {name: http}}}
{{- end }}
{{- end }}
