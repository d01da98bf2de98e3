{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ironhub.metadata" (list . "" dict) | nindent 2 }}
spec:
  maxUnavailable: 1
  # A node that is not ready can be evicted only while all others are ready, because it may belong to a majority.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "ironhub.nodeSelector" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ironhub.metadata" (list . "" dict) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ironhub.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: mqtts}, {port: amqps}, {port: https}, {port: kafka}{{ if .Values.gateway.enabled }}, {port: gateway}{{ end }}]
      {{- with .Values.networkPolicy.clients }}
      from:
        # Jobs and tests of the release are clients, too.
        - podSelector:
            matchLabels:
              {{- include "ironhub.selector" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if (.Values.plainMqtt).enabled }}
    - ports: [{port: mqtt}]
      {{- with .Values.plainMqtt.clients | default .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    - ports: [{port: cluster}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ironhub.nodeSelector" . | nindent 14 }}
    - ports: [{port: admin}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ironhub.selector" . | nindent 14 }}
        {{- if .Values.networkPolicy.monitoring }}
        {{- toYaml .Values.networkPolicy.monitoring | nindent 8 }}
        {{- else }}
        - namespaceSelector: {}
        {{- end }}
{{- end }}
