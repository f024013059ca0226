{{- if eq (include "ringmod.trust" .Values.certificates | fromYaml).files "cert-manager" }}
{{- $root := printf "spiffe://%s" (include "ringmod.cluster" .) }}
{{- $issuer := .Values.certificates.issuer }}
{{- if not $issuer }}
{{- $issuer = dict "name" (printf "%s-ca" .Release.Name) }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ .Release.Name }}-self
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}-ca
spec:
  isCA: true
  commonName: {{ .Release.Name }}
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  secretName: {{ .Release.Name }}-ca
  issuerRef: {name: {{ .Release.Name }}-self}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ .Release.Name }}-ca
spec:
  ca: {secretName: {{ .Release.Name }}-ca}
{{- end }}
{{- $all := dict (printf "%s-gateway" .Release.Name) (printf "gateway/%s" .Release.Name) (printf "%s-operator" .Release.Name) (printf "operator/%s" .Release.Name) }}
{{- range $region := .Values.regions }}
{{- $v := mergeOverwrite (deepCopy $.Values) (omit . "name") }}
{{- range until (int $v.node.replicas) }}
{{- $pod := printf "%s-node%s-%d" $.Release.Name (include "ringmod.suffix" $region) . }}
{{- $_ := set $all $pod (printf "node/%s" $pod) }}
{{- end }}
{{- end }}
{{- range $name, $id := $all }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
spec:
  uris: [{{ $root }}/{{ $id }}]
  usages: [digital signature, client auth{{ if not (hasPrefix "operator/" $id) }}, server auth{{ end }}]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  secretName: {{ $name }}-cert
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
{{- end }}
{{- end }}
