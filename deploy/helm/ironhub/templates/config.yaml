apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ironhub.metadata" (list . "-nodes" dict) | nindent 2 }}
data:
  # A single node needs the list, too: it creates a hub only if it knows that no other node has one.
  join: {{ include "ironhub.members" . }}
{{- if not .Values.credentials.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  # If the volumes outlive the release, the credentials that belong to them do so, too.
  {{- $kept := .Values.persistence.deleteWithRelease | ternary dict (dict "helm.sh/resource-policy" "keep") }}
  {{- include "ironhub.metadata" (list . "-credentials" (dict "annotations" $kept)) | nindent 2 }}
type: Opaque
{{- with lookup "v1" "Secret" .Release.Namespace (include "ironhub.credentials" .) }}
data:
  {{- toYaml .data | nindent 2 }}
{{- else }}
stringData:
  join-token: {{ randAlphaNum 48 }}
  owner-key: {{ randBytes 32 }}
{{- end }}
{{- end }}
