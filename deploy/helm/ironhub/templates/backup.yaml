{{- with .Values.backup }}
{{- if and .schedule (not $.Values.restore.enabled) }}
{{- $pod := include "ironhub.clientPod" (list $ "backup" "exec ironhub backup create" list) | fromYaml }}
{{- $env := dict "IRONHUB_BACKUP_RECIPIENT" (join "," .recipients) "IRONHUB_BACKUP_KEEP" (.keep | int | default "" | toString) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "ironhub.metadata" (list $ "-backup" dict) | nindent 2 }}
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that waits for a hub that is down must not keep later ones from starting.
      activeDeadlineSeconds: {{ int .deadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "ironhub.selector" $ | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "ironhub.withBackups" (list $ $pod $env) | nindent 10 }}
{{- end }}
{{- end }}
{{- if .Values.restore.enabled }}
{{- $claim := printf "data-%s-1" (include "ironhub.name" .) }}
{{- $key := .Values.restore.identitySecret }}
# The StatefulSet takes this claim over, because it has the name of the claim of its first pod.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels:
    {{- include "ironhub.selector" . | nindent 4 }}
  annotations:
    {{- $kept := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" }}
    {{- merge $kept (.Values.persistence.annotations | default dict) | toYaml | nindent 4 }}
spec:
  accessModes: {{ toJson .Values.persistence.accessModes }}
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources: {requests: {storage: {{ .Values.persistence.size }}}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A job cannot be changed or started again, so each upgrade replaces it. */}}
  {{- $labels := dict "app.kubernetes.io/component" "restore" }}
  {{- include "ironhub.metadata" (list . (printf "-restore-%d" .Release.Revision) (dict "labels" $labels)) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "ironhub.selector" . | nindent 8 }}
        app.kubernetes.io/component: restore
    spec:
      {{- $pod := include "ironhub.restorePod" (list . $claim $key) | fromYaml }}
      {{- $env := dict "BACKUP_FILE" .Values.restore.file "IRONHUB_BACKUP_IDENTITY" ($key | empty | ternary "" "/etc/ironhub/identity/identity") }}
      {{- include "ironhub.withBackups" (list . $pod $env) | nindent 6 }}
{{- end }}

{{/* Arguments: the root context, the claim of the first node, and the secret with the private key. */}}
{{- define "ironhub.restorePod" -}}
{{- $root := index . 0 -}}
{{- include "ironhub.podBase" (list $root list) }}
{{- with dig "nodeAffinity" dict ($root.Values.affinity | default dict) }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
restartPolicy: Never
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
containers:
  - name: restore
    image: {{ include "ironhub.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    command:
      - sh
      - -euc
      - |
        folder=${IRONHUB_BACKUP_TARGET%%\?*}
        token=${IRONHUB_BACKUP_TARGET#"$folder"}
        IRONHUB_BACKUP_TARGET=${folder%/}/${BACKUP_FILE:-}$token
        exec ironhub backup restore --data-dir /var/lib/ironhub/data{{ if $root.Values.restore.withoutEvents }} --without-events{{ end }}{{ if include "ironhub.findRestoreJob" $root | fromJson }} --replace{{ end }}
    env: []
    resources:
      {{- toYaml $root.Values.resources | nindent 6 }}
    securityContext:
      {{- toYaml $root.Values.securityContext | nindent 6 }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/ironhub}
      {{- if index . 2 }}
      - {name: identity, mountPath: /etc/ironhub/identity, readOnly: true}
      {{- end }}
volumes:
  - {name: data, persistentVolumeClaim: {claimName: {{ index . 1 }}}}
  {{- with index . 2 }}
  - {name: identity, secret: {secretName: {{ . }}, defaultMode: 0440}}
  {{- end }}
{{- end }}

{{/* Gives a pod access to the backups. Arguments: the root context, the pod, and variables; empty ones are left out. */}}
{{- define "ironhub.withBackups" -}}
{{- $backup := (index . 0).Values.backup -}}
{{- $pod := index . 1 -}}
{{- $container := first $pod.containers -}}
{{- $env := set (index . 2) "IRONHUB_BACKUP_TARGET" $backup.url -}}
{{- with $backup.existingClaim -}}
{{- $_ := set $env "IRONHUB_BACKUP_TARGET" "/var/backups/ironhub/" -}}
{{- $_ := set $pod "volumes" (append $pod.volumes (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" .))) -}}
{{- $_ := set $container "volumeMounts" (append $container.volumeMounts (dict "name" "backups" "mountPath" "/var/backups/ironhub")) -}}
{{- end -}}
{{- range $name, $value := $env -}}
{{- if $value -}}
{{- $_ := set $container "env" (append $container.env (dict "name" $name "value" $value)) -}}
{{- end -}}
{{- end -}}
{{- with $backup.existingSecret -}}
{{- $_ := set $container "envFrom" (list (dict "secretRef" (dict "name" .))) -}}
{{- end -}}
{{- toYaml $pod -}}
{{- end }}
