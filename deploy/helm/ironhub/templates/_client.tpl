{{/* Pod of a job or test that uses the hub like a client. Arguments: the root context, the name of the container, the
script, and its arguments. The job `resize` runs before an upgrade, so its secrets may not exist yet. */}}
{{- define "ironhub.clientPod" -}}
{{- $root := index . 0 -}}
{{- $name := include "ironhub.name" $root -}}
{{- $hostname := include "ironhub.hostname" $root -}}
{{- $isEarly := eq (index . 1) "resize" -}}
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
  - name: {{ index . 1 }}
    image: {{ include "ironhub.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    command:
      - sh
      - -euc
      - |
        {{- include "ironhub.connect" $root | nindent 8 }}
        {{- include ($isEarly | ternary "ironhub.tryAuthority" "ironhub.getAuthority") $root | trim | nindent 8 }}
        {{- index . 2 | nindent 8 }}
      {{- with index . 3 }}
      - sh
      {{- toYaml . | nindent 6 }}
      {{- end }}
    env:
      - name: OWNER_KEY
        valueFrom: {secretKeyRef: {name: {{ include "ironhub.credentials" $root }}, key: owner-key{{ if $isEarly }}, optional: true{{ end }}}}
      - name: IRONHUB_SERVICE_CONNECTION_STRING
        value: HostName={{ $hostname }};SharedAccessKeyName=iothubowner;SharedAccessKey=$(OWNER_KEY)
      - name: IRONHUB_EVENTHUB_CONNECTION_STRING
        value: Endpoint=sb://{{ $hostname }}/;SharedAccessKeyName=iothubowner;SharedAccessKey=$(OWNER_KEY);EntityPath=messages/events
      - name: IRONHUB_DATA_DIR
        value: /tmp/hub
    resources:
      {{- toYaml ($root.Values.jobs).resources | nindent 6 }}
    securityContext:
      {{- toYaml $root.Values.securityContext | nindent 6 }}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
      {{- if $root.Values.tls.privateAuthority }}
      - {name: ca, mountPath: /etc/ironhub/ca, readOnly: true}
      {{- end }}
volumes:
  - name: tmp
    emptyDir: {}
  {{- if $root.Values.tls.privateAuthority }}
  - name: ca
    secret:
      secretName: {{ include "ironhub.tlsSecret" $root }}
      items: [{key: ca.crt, path: ca.crt}]
      optional: {{ $isEarly }}
  {{- end }}
{{- end }}

{{/* Makes the `ironhub` commands connect to the service of the hub, whatever its host name resolves to. They read these
files from the data directory of a hub on the same machine. */}}
{{- define "ironhub.connect" -}}
{{- $name := include "ironhub.name" . -}}
{{- $variable := printf "%s_SERVICE_HOST" ($name | upper | replace "-" "_") -}}
address={{ printf "${%s:-}" $variable }}
case $address in *:*) address="[$address]" ;; esac
mkdir -p /tmp/hub
printf 'IRONHUB_SERVICE_CONNECTION_STRING=%s\nIRONHUB_EVENTHUB_CONNECTION_STRING=%s\n' \
  "$IRONHUB_SERVICE_CONNECTION_STRING" "$IRONHUB_EVENTHUB_CONNECTION_STRING" >/tmp/hub/hub.env
printf '{"https":"%s:443","amqps":"%s:5671","mqtts":"%s:8883"}' "$address" "$address" "$address" >/tmp/hub/listeners.json
{{- end }}

{{- define "ironhub.getAuthority" -}}
{{- if eq .Values.tls.source "hub" }}
until ironhub ca download --admin {{ include "ironhub.name" . }}-nodes.{{ .Release.Namespace }}.svc:9600 >/tmp/hub/ca.pem; do sleep 2; done
{{- else }}
cp {{ .Values.tls.privateAuthority | ternary "/etc/ironhub/ca/ca.crt" "/etc/ssl/certs/ca-certificates.crt" }} /tmp/hub/ca.pem
{{- end }}
{{- end }}

{{/* Does not wait for the hub. It asks the first three nodes, because the others may have been removed. */}}
{{- define "ironhub.tryAuthority" -}}
{{- $name := include "ironhub.name" . -}}
{{- if eq .Values.tls.source "hub" }}
for node in 1 2 3; do
  if ironhub ca download --admin {{ $name }}-$node.{{ $name }}-nodes.{{ .Release.Namespace }}.svc:9600 >/tmp/hub/ca.pem; then break; fi
done
{{- else }}
{{- include "ironhub.getAuthority" . }} || true
{{- end }}
{{- end }}

{{/* Commands for the operator that store the present key of the hub in the secret. */}}
{{- define "ironhub.copyOwnerKey" -}}
key=$(kubectl -n {{ .Release.Namespace }} exec {{ include "ironhub.name" . }}-1 -c ironhub -- ironhub policy show iothubowner | sed -n '1s/.*SharedAccessKey=//p')
kubectl -n {{ .Release.Namespace }} patch secret {{ include "ironhub.credentials" . }} --patch "{\"stringData\": {\"owner-key\": \"$key\"}}"
{{- end }}
