{{/* Environment of a node. Values that depend on the number of nodes come from a ConfigMap, so that a hub that grows does
not restart its first node. */}}
{{- define "ironhub.nodeEnv" -}}
{{- $name := include "ironhub.name" . -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: IRONHUB_NODE_ID
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
# Kubernetes 1.35 and later copy this label from the host to the pod.
- name: IRONHUB_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
- name: IRONHUB_HOST
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
- name: IRONHUB_ADVERTISE
  value: $(POD_NAME).{{ $name }}-nodes.{{ .Release.Namespace }}.svc
- name: IRONHUB_JOIN
  valueFrom: {configMapKeyRef: {name: {{ $name }}-nodes, key: join}}
- name: IRONHUB_JOIN_TOKEN_FILE
  value: /etc/ironhub/credentials/join-token
- name: IRONHUB_OWNER_KEY_FILE
  value: /etc/ironhub/credentials/owner-key
- name: IRONHUB_HOSTNAME
  value: {{ include "ironhub.hostname" . | quote }}
# Applications in the cluster connect to the services.
{{- $services := list (include "ironhub.serviceName" .) }}
{{- if .Values.gateway.enabled }}
{{- $services = append $services (printf "%s-gateway.%s.svc" $name .Release.Namespace) }}
{{- end }}
- name: IRONHUB_TLS_NAMES
  value: {{ concat $services (eq .Values.tls.source "hub" | ternary .Values.tls.dnsNames list) | join "," | quote }}
- name: IRONHUB_HUB_PARTITIONS
  value: {{ .Values.partitions | quote }}
{{- range $name, $port := dict "MQTTS" "8883" "AMQPS" "5671" "HTTPS" "443" "KAFKA" "9093" "ADMIN" "9600" "CLUSTER" "7400" }}
- name: IRONHUB_{{ $name }}_LISTEN
  value: {{ printf "%s:%s" $.Values.listenAddress $port | quote }}
{{- end }}
{{- if (.Values.plainMqtt).enabled }}
- name: IRONHUB_MQTT_LISTEN
  value: {{ printf "%s:1883" .Values.listenAddress | quote }}
{{- end }}
{{- if .Values.gateway.enabled }}
- name: IRONHUB_GATEWAY_LISTEN
  value: {{ printf "%s:7443" .Values.listenAddress | quote }}
{{- end }}
{{- if ne .Values.tls.source "hub" }}
- name: IRONHUB_TLS_CERT
  value: /etc/ironhub/tls/tls.crt
- name: IRONHUB_TLS_KEY
  value: /etc/ironhub/tls/tls.key
{{- if .Values.tls.privateAuthority }}
# For commands in this container
- name: IRONHUB_CA_FILE
  value: /etc/ironhub/tls/ca.crt
{{- end }}
{{- end }}
{{- with .Values.service.proxyProtocol }}
- name: IRONHUB_PROXY_PROTOCOL
  value: {{ join "," . | quote }}
{{- end }}
- name: IRONHUB_LOG
  value: {{ .Values.log.level | quote }}
{{- if eq .Values.log.format "json" }}
- name: IRONHUB_LOG_FORMAT
  value: json
{{- end }}
{{- range $key, $value := include "ironhub.flat" (list .Values.nodeSettings "" "text") | fromJson }}
- name: IRONHUB_{{ $key | replace "." "_" | upper }}
  value: {{ $value | quote }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Runs before a node gets the signal to stop. Kubernetes discards the output of hooks, so it goes to the log of the hub.
The hook never fails: the node has to stop in any case. */}}
{{- define "ironhub.preStop" -}}
if [ -w /proc/1/fd/2 ]; then exec >/proc/1/fd/2 2>&1; fi
sleep {{ .Values.shutdown.delaySeconds }}
ironhub node drain "$IRONHUB_NODE_ID" --before-stop {{ .Values.shutdown.waitSeconds }} ||
  echo "preStop: stopping node $IRONHUB_NODE_ID although the hub may need it"
{{- end }}

{{/* Addresses of all nodes, for nodes that join. */}}
{{- define "ironhub.members" -}}
{{- $name := include "ironhub.name" . -}}
{{- range $node := untilStep 1 (add1 .Values.replicas | int) 1 -}}
{{ if gt $node 1 }},{{ end }}{{ $name }}-{{ $node }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc:7400
{{- end -}}
{{- end }}
