{{/* Name suffix of a region's resources. */}}
{{- define "ringmod.suffix" -}}
{{ if ne .name "default" }}-{{ .name }}{{ end }}
{{- end }}

{{/* Renders settings as flags, joining lists with commas. */}}
{{- define "ringmod.flags" -}}
{{- range $name, $value := . }}
{{- if kindIs "slice" $value }}
{{- $value = join "," $value }}
{{- else if and (kindIs "bool" $value) (ne $name "offline") }}
{{- $value = ternary "on" "off" $value }}{{/* YAML parses on and off as booleans */}}
{{- else if not (kindIs "string" $value) }}
{{- $value = toJson $value }}
{{- end }}
{{- if and $value (ne $value "null") }}
- {{ printf "--%s=%s" $name $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* mTLS flags, with the file names that 'ringmod certs' uses. */}}
{{- define "ringmod.identity" -}}
{{- if eq .from "none" }}
- --insecure
{{- else }}
- --peer-ca=/etc/ringmod/ca.pem
- --peer-cert=/etc/ringmod/{{ .file }}.pem
- --peer-key=/etc/ringmod/{{ .file }}-key.pem
{{- end }}
{{- end }}

{{/* Projected volume source for a cert-manager certificate. */}}
{{- define "ringmod.certificate" -}}
- secret:
    name: {{ .secret }}
    items:
      {{- if .authority }}
      - {key: ca.crt, path: ca.pem}
      {{- end }}
      - {key: tls.crt, path: {{ .file }}.pem}
      - {key: tls.key, path: {{ .file }}-key.pem}
{{- end }}

{{- define "ringmod.env" -}}
{{- range $name, $value := . }}
- name: {{ toYaml $name }}
  {{- if kindIs "map" $value }}
  {{- toYaml $value | nindent 2 }}
  {{- else }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Pod labels and annotations. */}}
{{- define "ringmod.metadata" -}}
labels:
  {{- toYaml (merge (dict "app" .name "app.kubernetes.io/part-of" .release) (.of.podLabels | default dict)) | nindent 2 }}
{{- with .of.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Fields common to all pods. */}}
{{- define "ringmod.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false # service links would add RINGMOD_* variables
{{- if not .pod.securityContext }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}
{{- with .pod }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "ringmod.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  {{- toYaml .resources | nindent 2 }}
livenessProbe:
  httpGet: {path: /healthz, port: admin}
  timeoutSeconds: 10 # do not restart pods just because the machine is short of CPU
  failureThreshold: 6
{{- end }}
