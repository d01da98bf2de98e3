apiVersion: v1
kind: Service
metadata:
  {{- include "ironhub.metadata" (list . "" (dict "annotations" .Values.service.annotations)) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "ironhub.nodeSelector" . | nindent 4 }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  ports:
    - {name: mqtts, port: 8883, targetPort: mqtts{{ with .Values.service.nodePorts.mqtts }}, nodePort: {{ . }}{{ end }}}
    - {name: amqps, port: 5671, targetPort: amqps{{ with .Values.service.nodePorts.amqps }}, nodePort: {{ . }}{{ end }}}
    - {name: https, port: 443, targetPort: https{{ with .Values.service.nodePorts.https }}, nodePort: {{ . }}{{ end }}}
    - {name: kafka, port: {{ include "ironhub.kafkaPort" . }}, targetPort: kafka{{ with .Values.service.nodePorts.kafka }}, nodePort: {{ . }}{{ end }}}
{{- if (.Values.plainMqtt).enabled }}
---
# Passwords are not encrypted on this port, so it is not part of the service that can be public.
apiVersion: v1
kind: Service
metadata:
  {{- include "ironhub.metadata" (list . "-mqtt" (dict "annotations" .Values.plainMqtt.annotations)) | nindent 2 }}
spec:
  {{- $type := .Values.plainMqtt.serviceType | default "ClusterIP" }}
  type: {{ $type }}
  selector:
    {{- include "ironhub.nodeSelector" . | nindent 4 }}
  {{- if ne $type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  {{- range $key, $value := pick .Values.service "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- if and $value (eq $type "LoadBalancer") }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  ports:
    - {name: mqtt, port: 1883, targetPort: mqtt{{ with .Values.plainMqtt.nodePort }}, nodePort: {{ . }}{{ end }}}
{{- end }}
{{- if .Values.gateway.enabled }}
---
# Adapters act for many devices, so their port is not part of the service that can be public.
apiVersion: v1
kind: Service
metadata:
  {{- include "ironhub.metadata" (list . "-gateway" dict) | nindent 2 }}
spec:
  selector:
    {{- include "ironhub.nodeSelector" . | nindent 4 }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  ports:
    - {name: gateway, port: 7443, targetPort: gateway}
{{- end }}
---
# Names of the single nodes, and the address for metrics.
apiVersion: v1
kind: Service
metadata:
  {{- include "ironhub.metadata" (list . "-nodes" (dict "labels" (dict "app.kubernetes.io/component" "node"))) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ironhub.nodeSelector" . | nindent 4 }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  ports:
    - {name: cluster, port: 7400, targetPort: cluster}
    - {name: admin, port: 9600, targetPort: admin}
