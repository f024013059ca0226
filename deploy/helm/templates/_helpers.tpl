{{/* Name suffix of a region's resources. */}}
{{- define "ringmod.suffix" -}}
{{ if ne .name "default" }}-{{ .name }}{{ end }}
{{- end }}

{{/* Lists the Services of the regions that have nodes. */}}
{{- define "ringmod.seeds" -}}
{{- range .Values.regions }}
{{- if int (dig "node" "replicas" $.Values.node.replicas .) }}
- {{ $.Release.Name }}-node{{ include "ringmod.suffix" . }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The cluster name. Without keys, only the name keeps two releases from merging when a pod of one gets the address
that a pod of the other had. An upgrade keeps the name of the running pods, since members with different names
reject each other. If it finds no pods, it assumes "ringmod", which was the default up to 0.9.0.
*/}}
{{- define "ringmod.cluster" -}}
{{- $name := "ringmod" }}
{{- $keyless := eq .Values.certificates.from "none" }}
{{- if hasKey .Values.settings "cluster" }}
{{- $name = .Values.settings.cluster | default "" }}
{{- else if and $keyless .Release.IsInstall }}
{{- $name = printf "%s.%s" .Release.Name .Release.Namespace }}
{{- if gt (len $name) 63 }}
{{- $name = printf "%s-%s" (trunc 54 $name) (sha256sum $name | trunc 8) }}
{{- end }}
{{- else if $keyless }}
{{- range $kind := list "Deployment" "StatefulSet" }}
{{- range (lookup "apps/v1" $kind $.Release.Namespace "").items }}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/part-of" "" .spec.template) $.Release.Name }}
{{- range (first .spec.template.spec.containers).args }}
{{- if hasPrefix "--cluster=" . }}
{{- $name = trimPrefix "--cluster=" . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- $name }}
{{- end }}

{{/* Renders settings as flags, joining lists with commas. */}}
{{- define "ringmod.flags" -}}
{{- range $name, $value := . }}
{{- if kindIs "slice" $value }}
{{- $value = join "," $value }}
{{- else if and (kindIs "bool" $value) (not (has $name (list "offline" "disk-cache-ephemeral"))) }}
{{- $value = ternary "on" "off" $value }}{{/* YAML parses on and off as booleans */}}
{{- else if not (kindIs "string" $value) }}
{{- $value = toJson $value }}
{{- end }}
{{- if and $value (ne $value "null") }}
- {{ printf "--%s=%s" $name $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Interprets the "certificates" value. "keys" is true if pods mount a cluster key, and "files" is the source of their
certificate files. If "optional" is true, pods start with either kind of Secret, or with both.
*/}}
{{- define "ringmod.trust" -}}
{{- $keys := eq .from "keys" }}
{{- $files := ternary (.previous | default "none") .from $keys }}
{{- toYaml (dict "keys" $keys "files" $files "optional" (and $keys (eq $files "secret"))) }}
{{- end }}

{{/* Flags that name a member's credentials, with the file names that 'ringmod init' and 'ringmod certs' use. */}}
{{- define "ringmod.identity" -}}
{{- if .trust.keys }}
- --cluster-key-file=/etc/ringmod-key/{{ .role }}.key
{{- else if eq .trust.files "none" }}
- --insecure
{{- end }}
{{- if ne .trust.files "none" }}
- --peer-ca=/etc/ringmod/ca.pem
- --peer-cert=/etc/ringmod/{{ .role }}-{{ .id }}.pem
- --peer-key=/etc/ringmod/{{ .role }}-{{ .id }}-key.pem
{{- if eq .role "node" }}
- --gossip-key-file=/etc/ringmod/gossip.key
{{- end }}
{{- end }}
{{- end }}

{{/* Converts a list of flags to RINGMOD_DEFAULT_ variables. Unlike flags, these may name missing credential files. */}}
{{- define "ringmod.defaults" -}}
{{- range fromYamlArray . }}
{{- $flag := trimPrefix "--" . | splitn "=" 2 }}
- name: RINGMOD_DEFAULT_{{ $flag._0 | replace "-" "_" | upper }}
  value: {{ $flag._1 }}
{{- end }}
{{- end }}

{{/* Mounts of the credentials. They have no subPath, because the kubelet would not update the files. */}}
{{- define "ringmod.identityMounts" -}}
{{- if .keys }}
- {name: cluster-key, mountPath: /etc/ringmod-key, readOnly: true}
{{- end }}
{{- if ne .files "none" }}
- {name: certs, mountPath: /etc/ringmod, readOnly: true}
{{- end }}
{{- end }}

{{/* Volumes for the Secrets that the user creates for one role. */}}
{{- define "ringmod.identityVolumes" -}}
{{- $optional := ternary ", optional: true" "" .trust.optional }}
{{- if .trust.keys }}
- name: cluster-key
  secret: {secretName: {{ .release }}-{{ .role }}-key, items: [{key: {{ .role }}.key, path: {{ .role }}.key}], defaultMode: 0440{{ $optional }}}
{{- end }}
{{- if eq .trust.files "secret" }}
- name: certs
  secret: {secretName: {{ .release }}-{{ .role }}, defaultMode: 0440{{ $optional }}}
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
