{{- with .Values.monitoring }}
{{- if .serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "ironhub.metadata" (list $ "" (dict "labels" .labels)) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "ironhub.selector" $ | nindent 6 }}
      app.kubernetes.io/component: node
  endpoints:
    - port: admin
      interval: {{ .interval }}
      relabelings:
        # By default, hubs with the same name in different namespaces would have the same job.
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        - {targetLabel: job, replacement: {{ $.Release.Namespace }}/{{ include "ironhub.name" $ }}}
{{- end }}
{{- if .alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "ironhub.metadata" (list $ "" (dict "labels" .labels)) | nindent 2 }}
spec:
  {{- $.Files.Get "alerts/ironhub.yaml" | trim | replace "https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks" .runbookUrl | nindent 2 }}
    {{- if $.Values.backup.schedule }}
    {{- $job := printf "%s/%s" $.Release.Namespace (include "ironhub.name" $) }}
    # Only the chart knows that this hub should have backups.
    - name: ironhub-backups
      rules:
        - alert: IronhubBackupOld
          expr: max by (job) (last_over_time(ironhub_backups_latest_timestamp_seconds{job="{{ $job }}"}[1h])) == 0
          for: 2d
          labels: {severity: warning}
          annotations:
            summary: No scheduled backup of {{ $job }} has succeeded
            runbook_url: {{ .runbookUrl }}/backup-old.md
    {{- end }}
{{- end }}
{{- if .dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ironhub.metadata" (list $ "-dashboards" (dict "labels" .dashboardLabels)) | nindent 2 }}
data:
  {{- ($.Files.Glob "dashboards/*.json").AsConfig | nindent 2 }}
{{- end }}
{{- end }}
