{{- include "ironhub.check" . }}
{{- $name := include "ironhub.name" . }}
{{- if not .Values.restore.enabled }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ironhub.metadata" (list . "" dict) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The number of a pod is the id of its node, which starts at 1.
  ordinals: {start: 1}
  # After a failure of all nodes, each needs the others to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "ironhub.nodeSelector" . | nindent 6 }}
  {{- if .Values.persistence.enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.deleteWithRelease | ternary "Delete" "Retain" }}
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "ironhub.selector" . | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ toJson .Values.persistence.accessModes }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "ironhub.nodeSelector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- /* An eviction from an unreachable host would not move the node, but restart it when the host returns. */}}
      {{- $unreachable := dict "key" "node.kubernetes.io/unreachable" "operator" "Exists" "effect" "NoExecute" }}
      {{- include "ironhub.podBase" (list . (list $unreachable)) | nindent 6 }}
      enableServiceLinks: false
      # The hub itself needs up to 25 s to stop, after the preStop hook.
      terminationGracePeriodSeconds: {{ add .Values.shutdown.delaySeconds .Values.shutdown.waitSeconds 60 }}
      securityContext:
        {{- /* Lets a process without privileges listen on port 443. */}}
        {{- $port := dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "0" }}
        {{- toYaml (set (deepCopy (.Values.podSecurityContext | default dict)) "sysctls" (append ((.Values.podSecurityContext).sysctls | default list) $port)) | nindent 8 }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # A host that is out of service does not count, so that its node can start elsewhere.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "ironhub.nodeSelector" . | nindent 14 }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "ironhub.nodeSelector" . | nindent 14 }}
        {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: ironhub
          image: {{ include "ironhub.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          env:
            {{- include "ironhub.nodeEnv" . | nindent 12 }}
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: amqps, containerPort: 5671}
            - {name: https, containerPort: 443}
            - {name: kafka, containerPort: 9093}
            {{- if (.Values.plainMqtt).enabled }}
            - {name: mqtt, containerPort: 1883}
            {{- end }}
            {{- if .Values.gateway.enabled }}
            - {name: gateway, containerPort: 7443}
            {{- end }}
            - {name: admin, containerPort: 9600}
            - {name: cluster, containerPort: 7400}
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.startupSeconds 2 }}
            {{- /* The grace period of the pod lets other nodes return first. A node that hangs is not needed for so long. */}}
            {{- $grace := add .Values.shutdown.delaySeconds 120 }}
            terminationGracePeriodSeconds: {{ $grace }}
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ $grace }}
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 3
            timeoutSeconds: 5
            # An upgrade can replace all nodes at once that are not ready, so an election must not matter.
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    {{- include "ironhub.preStop" . | nindent 20 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ironhub}
            - {name: credentials, mountPath: /etc/ironhub/credentials, readOnly: true}
            {{- if ne .Values.tls.source "hub" }}
            - {name: tls, mountPath: /etc/ironhub/tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        - name: credentials
          secret:
            secretName: {{ include "ironhub.credentials" . }}
            defaultMode: 0440
        {{- if ne .Values.tls.source "hub" }}
        - name: tls
          secret:
            secretName: {{ include "ironhub.tlsSecret" . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
