{{/* Name of the objects. As a subchart, the chart shares the release with others and adds its own name. */}}
{{- define "ironhub.name" -}}
{{- if .Values.nameOverride -}}
{{ .Values.nameOverride }}
{{- else if or .Chart.IsRoot (contains .Chart.Name .Release.Name) -}}
{{ .Release.Name | trunc 45 | trimSuffix "-" }}
{{- else -}}
{{ printf "%s-%s" .Release.Name .Chart.Name | trunc 45 | trimSuffix "-" }}
{{- end -}}
{{- end }}

{{- define "ironhub.selector" -}}
app.kubernetes.io/name: ironhub
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The pods of the hub itself, without those of jobs and tests. */}}
{{- define "ironhub.nodeSelector" -}}
{{ include "ironhub.selector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "ironhub.labels" -}}
{{ include "ironhub.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.labels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Metadata of an object. Arguments: the root context, the suffix of the name, and a map with the `labels` and
`annotations` of this object. */}}
{{- define "ironhub.metadata" -}}
{{- $root := index . 0 -}}
{{- $own := index . 2 -}}
name: {{ include "ironhub.name" $root }}{{ index . 1 }}
labels:
  {{- include "ironhub.labels" $root | nindent 2 }}
  {{- with $own.labels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with merge (dict) ($own.annotations | default dict) $root.Values.annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "ironhub.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end }}

{{/* Name of the service for clients. Without a domain, it is valid in clusters with any cluster domain. */}}
{{- define "ironhub.serviceName" -}}
{{ printf "%s.%s.svc" (include "ironhub.name" .) .Release.Namespace }}
{{- end }}

{{/* Host name that clients use. */}}
{{- define "ironhub.hostname" -}}
{{ .Values.hostname | default (include "ironhub.serviceName" .) }}
{{- end }}

{{- define "ironhub.credentials" -}}
{{ .Values.credentials.existingSecret | default (printf "%s-credentials" (include "ironhub.name" .)) }}
{{- end }}

{{- define "ironhub.tlsSecret" -}}
{{ eq .Values.tls.source "secret" | ternary .Values.tls.secretName (printf "%s-tls" (include "ironhub.name" .)) }}
{{- end }}

{{/* Nested settings as a flat JSON object of strings, with keys such as `limits.connections`. Helm reads all numbers as
floating-point numbers, so whole ones are converted back. Arguments: the settings, the prefix of the keys, and the format of
the values: `text` for environment variables, or `toml`. */}}
{{- define "ironhub.flat" -}}
{{- $flat := dict -}}
{{- $prefix := index . 1 -}}
{{- $format := index . 2 -}}
{{- range $key, $value := index . 0 -}}
{{- $key = print $prefix $key -}}
{{- if kindIs "map" $value -}}
{{- $_ := merge $flat (include "ironhub.flat" (list $value (print $key ".") $format) | fromJson) -}}
{{- else if and (kindIs "float64" $value) (eq (float64 (int64 $value)) $value) -}}
{{- $_ := set $flat $key (int64 $value | toString) -}}
{{- else if eq $format "toml" -}}
{{- $_ := set $flat $key (toJson $value) -}}
{{- else if kindIs "slice" $value -}}
{{- $_ := set $flat $key (join "," $value) -}}
{{- else -}}
{{- $_ := set $flat $key (toString $value) -}}
{{- end -}}
{{- end -}}
{{ toJson $flat }}
{{- end }}

{{/* The hub tells all Kafka clients the same port, so the service must have this one. */}}
{{- define "ironhub.kafkaPort" -}}
{{ get (include "ironhub.flat" (list .Values.settings "" "text") | fromJson) "kafka.advertise_port" | int | default 9093 }}
{{- end }}

{{/* Account, image credentials and placement, which are the same for all pods. Arguments: the root context, and additional
tolerations. */}}
{{- define "ironhub.podBase" -}}
{{- $values := (index . 0).Values -}}
automountServiceAccountToken: false
{{- with $values.serviceAccountName }}
serviceAccountName: {{ . }}
{{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with concat (index . 1) ($values.tolerations | default list) }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
