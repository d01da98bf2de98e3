{{- /* Removes the nodes above `replicas` before Helm deletes their pods. The job asks the hub, and runs before every upgrade:
a template cannot know the present number in Argo CD or in a rollback. If Helm gives up, the removal continues.
The job has the image that the nodes will get, so it also stops a rollback after the upgrade was finalized. */}}
{{- if not .Values.restore.enabled }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ironhub.metadata" (list . "-resize" (dict "annotations" $hook)) | nindent 2 }}
spec:
  # A retry would begin a removal again that somebody has cancelled.
  backoffLimit: 0
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template:
    metadata:
      labels:
        {{- include "ironhub.selector" . | nindent 8 }}
        app.kubernetes.io/component: resize
    spec:
      terminationGracePeriodSeconds: 1
      {{- include "ironhub.clientPod" (list . "resize" (include "ironhub.resize" .) list) | nindent 6 }}
{{- end }}

{{- define "ironhub.resize" -}}
{{- $name := include "ironhub.name" . -}}
exec ironhub cluster resize {{ .Values.replicas }} --wait{{ if .Values.allowFewerZones }} --force{{ end }} \
  --check-version --known-host kubernetes.default.svc
{{- range list 1 2 3 }} --next-hosts {{ $name }}-{{ add $.Values.replicas . }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc{{ end }}
{{- end }}
