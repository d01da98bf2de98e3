---
# Source: ironhub/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hub
  labels:
    app.kubernetes.io/name: ironhub
    app.kubernetes.io/instance: hub
    app.kubernetes.io/version: "0.2.0-dev"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ironhub-0.2.0-dev
spec:
  serviceName: hub-nodes
  replicas: 3
  # The number of a pod is the id of its node, which starts at 1.
  ordinals: {start: 1}
  # After a failure of all nodes, each needs the others to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: ironhub
      app.kubernetes.io/instance: hub
      app.kubernetes.io/component: node
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: ironhub
          app.kubernetes.io/instance: hub
      spec:
        accessModes: ["ReadWriteOnce"]
        resources: {requests: {storage: 20Gi}}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ironhub
        app.kubernetes.io/instance: hub
        app.kubernetes.io/component: node
    spec:
      automountServiceAccountToken: false
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
      enableServiceLinks: false
      # The hub itself needs up to 25 s to stop, after the preStop hook.
      terminationGracePeriodSeconds: 3665
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
        sysctls:
        - name: net.ipv4.ip_unprivileged_port_start
          value: "0"
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # A host that is out of service does not count, so that its node can start elsewhere.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ironhub
              app.kubernetes.io/instance: hub
              app.kubernetes.io/component: node
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ironhub
              app.kubernetes.io/instance: hub
              app.kubernetes.io/component: node
      containers:
        - name: ironhub
          image: ironhub:0.2.0-dev
          imagePullPolicy: IfNotPresent
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: IRONHUB_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Kubernetes copies this label from the host to the pod.
            - name: IRONHUB_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: IRONHUB_HOST
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: IRONHUB_ADVERTISE
              value: $(POD_NAME).hub-nodes.iot.svc
            - name: IRONHUB_JOIN
              valueFrom: {configMapKeyRef: {name: hub-nodes, key: join}}
            - name: IRONHUB_JOIN_TOKEN_FILE
              value: /etc/ironhub/credentials/join-token
            - name: IRONHUB_OWNER_KEY_FILE
              value: /etc/ironhub/credentials/owner-key
            - name: IRONHUB_HOSTNAME
              value: "hub.iot.svc"
            # Applications in the cluster connect to the services.
            - name: IRONHUB_TLS_NAMES
              value: "hub.iot.svc"
            - name: IRONHUB_HUB_PARTITIONS
              value: "32"
            - name: IRONHUB_ADMIN_LISTEN
              value: "0.0.0.0:9600"
            - name: IRONHUB_AMQPS_LISTEN
              value: "0.0.0.0:5671"
            - name: IRONHUB_CLUSTER_LISTEN
              value: "0.0.0.0:7400"
            - name: IRONHUB_HTTPS_LISTEN
              value: "0.0.0.0:443"
            - name: IRONHUB_KAFKA_LISTEN
              value: "0.0.0.0:9093"
            - name: IRONHUB_MQTTS_LISTEN
              value: "0.0.0.0:8883"
            - name: IRONHUB_LOG
              value: "info"
            - name: IRONHUB_LOG_FORMAT
              value: json
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: amqps, containerPort: 5671}
            - {name: https, containerPort: 443}
            - {name: kafka, containerPort: 9093}
            - {name: admin, containerPort: 9600}
            - {name: cluster, containerPort: 7400}
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
            terminationGracePeriodSeconds: 125
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 125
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
                    if [ -w /proc/1/fd/2 ]; then exec >/proc/1/fd/2 2>&1; fi
                    sleep 5
                    ironhub node drain "$IRONHUB_NODE_ID" --before-stop 3600 ||
                      echo "preStop: stopping node $IRONHUB_NODE_ID although the hub may need it"
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/ironhub}
            - {name: credentials, mountPath: /etc/ironhub/credentials, readOnly: true}
      volumes:
        - name: credentials
          secret:
            secretName: hub-credentials
            defaultMode: 0440
