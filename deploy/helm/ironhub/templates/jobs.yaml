{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- if and .Values.settings (not .Values.restore.enabled) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ironhub.metadata" (list . "-settings" (dict "annotations" $hook)) | nindent 2 }}
spec:
  backoffLimit: 10
  activeDeadlineSeconds: 1800
  # A retry does not help if the hub refuses the settings, and would let `helm upgrade` wait in vain.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {containerName: settings, operator: In, values: [2]}
  template:
    metadata:
      labels:
        {{- include "ironhub.selector" . | nindent 8 }}
        app.kubernetes.io/component: settings
    spec:
      {{- include "ironhub.clientPod" (list . "settings" (include "ironhub.applySettings" .) (list (include "ironhub.settings" . | trim))) | nindent 6 }}
{{- end }}
{{- if and .Values.doublePartitionsTo (not .Values.restore.enabled) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ironhub.metadata" (list . "-double" (dict "annotations" $hook)) | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "ironhub.selector" . | nindent 8 }}
        app.kubernetes.io/component: double
    spec:
      {{- include "ironhub.clientPod" (list . "double" (printf "exec ironhub partition double --to %d" (int .Values.doublePartitionsTo)) list) | nindent 6 }}
{{- end }}

{{/* The settings as a configuration file. */}}
{{- define "ironhub.settings" -}}
{{- range $key, $value := include "ironhub.flat" (list .Values.settings "" "toml") | fromJson }}
{{ $key }} = {{ $value }}
{{- end }}
{{- end }}

{{- define "ironhub.applySettings" -}}
printf '%s\n' "$1" >/tmp/settings.toml
status=0
ironhub hub apply /tmp/settings.toml 2>/tmp/settings.log || status=$?
cat /tmp/settings.log >&2
if grep -q 'HTTP 40[0-4])' /tmp/settings.log; then status=2; fi
if grep -q 'HTTP 401)' /tmp/settings.log; then
  cat >&2 <<'END'
The secret does not contain the present key of the policy iothubowner. Run these commands, and upgrade again:
  {{- include "ironhub.copyOwnerKey" . | nindent 2 }}
END
fi
exit "$status"
{{- end }}
