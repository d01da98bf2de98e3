{{- /* The agents exist only during the test. The job stays, because its logs are the results: this needs no volume and no
access to the Kubernetes API. */}}
{{- if and .Values.loadTest.enabled (not .Values.restore.enabled) }}
{{- $test := .Values.loadTest }}
{{- $jobHook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-weight" "2" "helm.sh/hook-delete-policy" "before-hook-creation" }}
{{- $agentHook := merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed") $jobHook }}
{{- $agents := merge (dict "app.kubernetes.io/component" "load-agent") (include "ironhub.selector" . | fromYaml) }}
apiVersion: v1
kind: Service
metadata:
  {{- include "ironhub.metadata" (list . "-agents" (dict "annotations" $agentHook)) | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- toYaml $agents | nindent 4 }}
  ports: [{name: agent, port: 7600, targetPort: agent}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ironhub.metadata" (list . "-agents" (dict "annotations" $agentHook)) | nindent 2 }}
spec:
  serviceName: {{ include "ironhub.name" . }}-agents
  replicas: {{ int $test.agents }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- toYaml $agents | nindent 6 }}
  template:
    metadata:
      labels:
        {{- toYaml $agents | nindent 8 }}
    spec:
      {{- $pod := include "ironhub.clientPod" (list . "agent" (include "ironhub.agent" .) list) | fromYaml }}
      {{- $_ := set (first $pod.containers) "resources" $test.resources }}
      {{- $_ := set (first $pod.containers) "ports" (list (dict "name" "agent" "containerPort" 7600)) }}
      {{- /* Each connection to the service needs a port, and the default range has 28,232. Kubernetes permits this sysctl in all pods. */}}
      {{- $ports := dict "name" "net.ipv4.ip_local_port_range" "value" "10000 65535" }}
      {{- $pod = mergeOverwrite $pod (dict "restartPolicy" "Always" "terminationGracePeriodSeconds" 1 "securityContext" (dict "sysctls" (list $ports))) }}
      {{- with $test.nodeSelector }}
      {{- $pod = set (omit $pod "affinity") "nodeSelector" . }}
      {{- end }}
      {{- toYaml $pod | nindent 6 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ironhub.metadata" (list . "-load-test" (dict "annotations" $jobHook)) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "ironhub.selector" . | nindent 8 }}
        app.kubernetes.io/component: load-test
      annotations:
        kubectl.kubernetes.io/default-container: run
    spec:
      {{- $options := list }}
      {{- range $test.options }}
      {{- /* Kubernetes expands $(NAME) and $$. */}}
      {{- $options = append $options (replace "$" "$$" .) }}
      {{- end }}
      {{- $pod := include "ironhub.clientPod" (list . "run" (include "ironhub.coordinator" .) $options) | fromYaml }}
      {{- $run := first $pod.containers }}
      {{- toYaml (omit $pod "containers") | nindent 6 }}
      initContainers:
        {{- toYaml (list (merge (dict "resources" $test.resources) (omit $run "resources"))) | nindent 8 }}
      containers:
        {{- range list "html" "json" }}
        - name: {{ . }}
          command: [sh, -euc, 'cat /tmp/report.{{ . }}; test -e /tmp/report.passed']
          {{- toYaml (omit $run "name" "command" "env") | nindent 10 }}
        {{- end }}
{{- end }}

{{- define "ironhub.agentSecret" -}}
IRONHUB_LOADTEST_SECRET=$(echo "load test $IRONHUB_SERVICE_CONNECTION_STRING" | sha256sum)
export IRONHUB_LOADTEST_SECRET
{{- end }}

{{- define "ironhub.agent" -}}
{{ include "ironhub.agentSecret" . }}
{{- with .Values.loadTest.gatewayPolicy }}
ironhub policy show {{ squote . }} >/tmp/hub/policy
IRONHUB_GATEWAY=$(grep -o -m 1 'HostName=.*' /tmp/hub/policy)
export IRONHUB_GATEWAY
set -- --gateway-host {{ include "ironhub.name" $ }}-gateway.{{ $.Release.Namespace }}.svc
{{- end }}
case $address in *:*) any='[::]' ;; *) any=0.0.0.0 ;; esac
exec ironhub-loadtest agent --listen "$any:7600" --threads {{ int .Values.loadTest.threads }} "$@" \
  --data-dir /tmp/hub --host "$address:0" --server-name {{ include "ironhub.hostname" . }}
{{- end }}

{{- define "ironhub.coordinator" -}}
{{- $name := include "ironhub.name" . -}}
{{- $scenario := .Values.loadTest.scenario | default "duration = 60\nload = [{scenario = 'telemetry', rate = 1000}, {scenario = 'consumers'}]" -}}
{{ include "ironhub.agentSecret" . }}
{{- if contains "=" $scenario }}
echo {{ b64enc $scenario }} | base64 -d >/tmp/hub/scenario.toml
set -- /tmp/hub/scenario.toml "$@"
{{- else }}
set --{{ range regexSplit "[\\s,]+" (trim $scenario) -1 }} {{ squote . }}{{ end }} "$@"
{{- end }}
nodes=$(printf '{{ $name }}-%s.{{ $name }}-nodes.{{ .Release.Namespace }}.svc:9600,' {{ seq (int .Values.replicas) }})
agents=$(printf '{{ $name }}-agents-%s.{{ $name }}-agents.{{ .Release.Namespace }}.svc,' {{ until (int .Values.loadTest.agents) | join " " }})
for node in $(echo "$nodes" | tr , ' '); do
  timeout 900 sh -c 'until ironhub cluster status --admin "$0" >/dev/null; do sleep 5; done' "$node"
done
if ironhub-loadtest run "$@" --create --agents "${agents%,}" --agent-wait 15m --metrics "${nodes%,}" \
  --html /tmp/report.html --output /tmp/report.json; then
  touch /tmp/report.passed
fi
{{- end }}
