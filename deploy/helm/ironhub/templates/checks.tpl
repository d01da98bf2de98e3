{{/* Refuses values that contradict each other, or that an existing installation cannot take over. */}}
{{- define "ironhub.check" -}}
{{- with .Values -}}
{{- if not .image.repository -}}
{{- fail "image.repository: required, because no image is published yet; build one with `docker build`, and push it to your registry" -}}
{{- end -}}
{{- if and (gt (int .replicas) 3) (not .allowUnknownZones) (semverCompare "<1.35.0-0" $.Capabilities.KubeVersion.Version) -}}
{{- fail (printf "replicas: Kubernetes %s does not tell pods their zone, so with more than 3 nodes a partition can stop when one zone fails; use Kubernetes 1.35 or later, or set allowUnknownZones: true" $.Capabilities.KubeVersion.Version) -}}
{{- end -}}
{{- if and (not .persistence.enabled) (gt (int .replicas) 1) -}}
{{- fail "persistence.enabled: must be true with several nodes, because a restarted node would lose its data" -}}
{{- end -}}
{{- if and .persistence.deleteWithRelease (not .persistence.enabled) -}}
{{- fail "persistence.deleteWithRelease: requires persistence.enabled: true" -}}
{{- end -}}
{{- if and .persistence.enabled (lt (include "ironhub.bytes" .persistence.size | int64) 268435456) -}}
{{- fail (printf "persistence.size: must be at least 256Mi, found %s" .persistence.size) -}}
{{- end -}}
{{- if and (or .backup.schedule .restore.enabled) (not (or .backup.existingClaim .backup.url .backup.existingSecret)) -}}
{{- fail "backup: set existingClaim, url, or existingSecret with the key IRONHUB_BACKUP_TARGET" -}}
{{- end -}}
{{- if and .backup.existingClaim .backup.url -}}
{{- fail "backup: set either existingClaim or url" -}}
{{- end -}}
{{- if and .restore.enabled (not .persistence.enabled) -}}
{{- fail "restore.enabled: requires persistence.enabled: true" -}}
{{- end -}}
{{- if and .restore.enabled (lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "ironhub.name" $)) -}}
{{- fail "restore.enabled: this hub exists; uninstall it and delete its volumes first, or restore into another release" -}}
{{- end -}}
{{- $restore := include "ironhub.findRestoreJob" $ | fromJson -}}
{{- if and $restore (not .restore.enabled) (not ($restore.status).succeeded) -}}
{{- fail (printf "restore.enabled: the job %s has not succeeded, so the nodes would create an empty hub; read its log, and upgrade with restore.enabled=true for another attempt" $restore.metadata.name) -}}
{{- end -}}
{{- if .restore.enabled -}}
{{- $claims := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace "").items -}}
{{- if regexMatch (printf "^data-%s-[0-9]+$" (include "ironhub.name" $)) .metadata.name -}}
{{- $claims = append $claims .metadata.name -}}
{{- end -}}
{{- end -}}
{{- include "ironhub.checkOldVolumes" (list $ $claims $restore) -}}
{{- end -}}
{{- if and (eq .tls.source "secret") (not .tls.secretName) -}}
{{- fail "tls.secretName: required with tls.source: secret" -}}
{{- end -}}
{{- if and .tls.secretName (ne .tls.source "secret") -}}
{{- fail (printf "tls.secretName: not used with tls.source: %s; set tls.source: secret" .tls.source) -}}
{{- end -}}
{{- if and .tls.privateAuthority (eq .tls.source "hub") -}}
{{- fail "tls.privateAuthority: requires tls.source: secret or certManager" -}}
{{- end -}}
{{- if and (eq .tls.source "certManager") (not .tls.issuer.name) -}}
{{- fail "tls.issuer.name: required with tls.source: certManager" -}}
{{- end -}}
{{- if and .tls.issuer.name (ne .tls.source "certManager") -}}
{{- fail (printf "tls.issuer: not used with tls.source: %s; set tls.source: certManager" .tls.source) -}}
{{- end -}}
{{- if and .tls.dnsNames (eq .tls.source "secret") -}}
{{- fail "tls.dnsNames: not used with tls.source: secret; issue a certificate with these names" -}}
{{- end -}}
{{- if and (or .networkPolicy.clients .networkPolicy.monitoring) (not .networkPolicy.enabled) -}}
{{- fail "networkPolicy.clients and networkPolicy.monitoring: require networkPolicy.enabled: true" -}}
{{- end -}}
{{- if and (.plainMqtt).clients (not .networkPolicy.enabled) -}}
{{- fail "plainMqtt.clients: requires networkPolicy.enabled: true" -}}
{{- end -}}
{{- if and (.plainMqtt).nodePort (eq .plainMqtt.serviceType "ClusterIP") -}}
{{- fail "plainMqtt.nodePort: requires plainMqtt.serviceType: NodePort or LoadBalancer" -}}
{{- end -}}
{{- range $key := list "loadBalancerSourceRanges" "loadBalancerClass" -}}
{{- if and (index $.Values.service $key) (ne $.Values.service.type "LoadBalancer") -}}
{{- fail (printf "service.%s: requires service.type: LoadBalancer" $key) -}}
{{- end -}}
{{- end -}}
{{- if eq .service.type "ClusterIP" -}}
{{- range $name, $port := .service.nodePorts -}}
{{- if $port -}}
{{- fail (printf "service.nodePorts.%s: requires service.type: NodePort or LoadBalancer" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with dig "limits" "memory" "" (.resources | default dict) -}}
{{- if lt (include "ironhub.bytes" (toString .) | int64) 268435456 -}}
{{- fail (printf "resources.limits.memory: must be at least 256Mi, found %v" .) -}}
{{- end -}}
{{- end -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" (include "ironhub.name" $)) -}}
{{- fail (printf "the release name %s is not a valid name of a service; set nameOverride to a name that begins with a letter and contains no dots" (include "ironhub.name" $)) -}}
{{- end -}}
{{- range $key := list "data_dir" "hostname" "hub" "listen" "tls" -}}
{{- if hasKey $.Values.nodeSettings $key -}}
{{- fail (printf "nodeSettings.%s: the chart sets this itself; use its own values" $key) -}}
{{- end -}}
{{- end -}}
{{- $nodeKeys := splitList " " (include "ironhub.nodeKeys" $) -}}
{{- range $key, $_ := include "ironhub.flat" (list .nodeSettings "" "text") | fromJson -}}
{{- if and (hasPrefix "cluster." $key) (not (has $key $nodeKeys)) -}}
{{- fail (printf "nodeSettings.%s: the chart sets the cluster options itself, except for cluster.isolation_seconds and cluster.auto_finalize" $key) -}}
{{- else if not (has $key $nodeKeys) -}}
{{- fail (printf "nodeSettings.%s: not a setting of the nodes; see docs/reference/settings.md, and use settings for those of the hub" $key) -}}
{{- end -}}
{{- end -}}
{{- range $key, $_ := include "ironhub.flat" (list .settings "" "text") | fromJson -}}
{{- if has $key $nodeKeys -}}
{{- fail (printf "settings.%s: a setting of the nodes; use nodeSettings" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if .Chart.IsRoot -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
{{- if and (eq (dig "app.kubernetes.io/name" "" (.metadata.labels | default dict)) "ironhub") (eq (dig "app.kubernetes.io/instance" "" .metadata.labels) $.Release.Name) -}}
{{- include "ironhub.checkUpgrade" (list $ .) -}}
{{- end -}}
{{- end -}}
{{- else -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ironhub.name" .) -}}
{{- include "ironhub.checkUpgrade" (list $ .) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The job of the latest attempt to restore a backup as JSON, or an empty object. */}}
{{- define "ironhub.findRestoreJob" -}}
{{- $found := dict -}}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items -}}
{{- if and (regexMatch (printf "^%s-restore-[0-9]+$" (include "ironhub.name" $)) .metadata.name) (not .metadata.deletionTimestamp) -}}
{{- $found = . -}}
{{- end -}}
{{- end -}}
{{ toJson $found }}
{{- end }}

{{/* Nodes with the volumes of the old hub would run it beside the restored one. Arguments: the root context, the names of the
existing claims, and the job of an earlier attempt, to which the claim of the first node belongs. */}}
{{- define "ironhub.checkOldVolumes" -}}
{{- $root := index . 0 -}}
{{- $old := index . 1 -}}
{{- if index . 2 -}}
{{- $old = without $old (printf "data-%s-1" (include "ironhub.name" $root)) -}}
{{- end -}}
{{- if $old -}}
{{- fail (printf "restore.enabled: volumes of an earlier hub exist. Restore into another release, or delete them with all their data:\n  kubectl -n %s delete pvc %s" $root.Release.Namespace (join " " $old)) -}}
{{- end -}}
{{- end }}

{{/* Settings of the nodes that the chart does not set itself. The nodes would ignore variables with other names. */}}
{{- define "ironhub.nodeKeys" -}}
workers sync_interval_ms console.hostname console.oidc.client_secret cluster.isolation_seconds cluster.auto_finalize limits.connections limits.connections_per_device limits.pending_per_address limits.disconnects_per_second limits.handshake_seconds limits.passivate_seconds limits.memory_bytes limits.disk_reserve_bytes limits.log_bytes upload.storage upload.key_id upload.key outbound.allow outbound.ca_file traces.endpoint traces.per_second
{{- end }}

{{/* Arguments: the root context, and the existing StatefulSet. */}}
{{- define "ironhub.checkUpgrade" -}}
{{- $root := index . 0 -}}
{{- $existing := index . 1 -}}
{{- $wanted := $root.Values.persistence -}}
{{- if ne $existing.metadata.name (include "ironhub.name" $root) -}}
{{- fail (printf "nameOverride: the hub has the name %s, which cannot be changed, because a new name means new volumes" $existing.metadata.name) -}}
{{- end -}}
{{- if and (gt (int $existing.spec.replicas) 1) (eq (int $root.Values.replicas) 1) -}}
{{- fail (printf "replicas: the hub has %v nodes and cannot shrink to %v" $existing.spec.replicas $root.Values.replicas) -}}
{{- end -}}
{{- $hostname := include "ironhub.hostname" $root -}}
{{- range (first $existing.spec.template.spec.containers).env -}}
{{- if and (eq .name "IRONHUB_HOSTNAME") (ne .value $hostname) (gt (int $root.Values.replicas) 1) -}}
{{- fail (printf "hostname: only a hub with one node can change its host name %s" .value) -}}
{{- end -}}
{{- if and (eq .name "IRONHUB_HUB_PARTITIONS") (ne .value (toString $root.Values.partitions)) -}}
{{- fail (printf "partitions: the hub was created with %s partitions, which cannot be changed; set doublePartitionsTo instead" .value) -}}
{{- end -}}
{{- end -}}
{{- $claims := $existing.spec.volumeClaimTemplates | default list -}}
{{- if ne (gt (len $claims) 0) $wanted.enabled -}}
{{- fail "persistence.enabled: cannot be changed for an existing hub; install a new one, and import the devices" -}}
{{- end -}}
{{- range $claims -}}
{{- $command := printf "kubectl -n %s delete statefulset %s --cascade=orphan" $root.Release.Namespace $existing.metadata.name -}}
{{- if ne (include "ironhub.bytes" .spec.resources.requests.storage) (include "ironhub.bytes" $wanted.size) -}}
{{- $patch := printf "{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"%s\"}}}}" $wanted.size -}}
{{- $resize := printf "kubectl -n %s patch pvc %s --patch '%s'" $root.Release.Namespace (include "ironhub.claims" $root) $patch -}}
{{- fail (printf "persistence.size: the volumes have %s. To resize them, run these commands, and upgrade again:\n  %s\n  %s" .spec.resources.requests.storage $resize $command) -}}
{{- end -}}
{{- if or (ne (toJson .spec.accessModes) (toJson $wanted.accessModes)) (ne (.spec.storageClassName | default "") $wanted.storageClass) (ne (toJson (.metadata.annotations | default dict)) (toJson $wanted.annotations)) -}}
{{- fail (printf "persistence: existing volumes keep their class, access modes and annotations, so set the previous values. To use the new values for future volumes, run this command, and upgrade again:\n  %s" $command) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Names of the volume claims, separated by spaces. */}}
{{- define "ironhub.claims" -}}
{{- $claims := list -}}
{{- range $node := untilStep 1 (add1 .Values.replicas | int) 1 -}}
{{- $claims = append $claims (printf "data-%s-%d" (include "ironhub.name" $) $node) -}}
{{- end -}}
{{ join " " $claims }}
{{- end }}

{{/* A Kubernetes quantity in bytes. The API server rewrites quantities, for example 1024Mi to 1Gi. */}}
{{- define "ironhub.bytes" -}}
{{- $unit := regexFind "[A-Za-z]+$" . -}}
{{- $factors := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{ mulf (trimSuffix $unit .) (get $factors $unit) | int64 }}
{{- end }}
