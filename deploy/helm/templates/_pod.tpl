{{/* The flags that the chart sets, as YAML. */}}
{{- define "kvorum.flags" -}}
{{- $host := printf "$(POD).%s" (include "kvorum.domain" .) -}}
{{- $client := include "kvorum.clientScheme" . -}}
{{- $peer := include "kvorum.peerScheme" . -}}
name: $(POD)
data-dir: /var/lib/kvorum/data
listen-client-urls: {{ $client }}://0.0.0.0:2379
advertise-client-urls: {{ $client }}://{{ $host }}:2379
listen-peer-urls: {{ $peer }}://0.0.0.0:2380
initial-advertise-peer-urls: {{ $peer }}://{{ $host }}:2380
initial-cluster-token: {{ include "kvorum.domain" . }}
# The kubelet has no certificate, and the client port responds only after a delay while the member starts.
listen-metrics-urls: http://0.0.0.0:2381
auto-join: true
auto-repair: {{ .Values.autoRepair | default false }}
auto-remove-after: {{ int .Values.removeAfterSeconds }}s
{{- if .Values.tls.client.enabled }}
cert-file: /etc/kvorum/tls/tls.crt
key-file: /etc/kvorum/tls/tls.key
{{- end }}
{{- if .Values.tls.client.requireCertificate }}
trusted-ca-file: /etc/kvorum/tls/ca.crt
client-cert-auth: true
{{- end }}
{{- if .Values.tls.peer.enabled }}
peer-cert-file: /etc/kvorum/peer-tls/tls.crt
peer-key-file: /etc/kvorum/peer-tls/tls.key
peer-trusted-ca-file: /etc/kvorum/peer-tls/ca.crt
peer-client-cert-auth: true
# This keeps clients out even if one CA signs both certificates.
peer-cert-allowed-cn: {{ include "kvorum.name" . }}-peer
# Pods get new addresses, so certificates cannot contain them.
peer-skip-client-san-verification: true
{{- end }}
{{- if .Values.archive.existingClaim }}
archive-url: file://{{ include "kvorum.archiveMount" . }}/{{ include "kvorum.name" . }}
{{- else if .Values.archive.s3.url }}
archive-url: {{ .Values.archive.s3.url | quote }}
{{- end }}
{{- with .Values.archive.recipients }}
archive-recipient: {{ join "," . }}
{{- end }}
{{- end -}}

{{/* The flags that "flags" can replace. In another mode of compaction, 1h would mean something else. */}}
{{- define "kvorum.defaultFlags" -}}
{{- $flags := .Values.flags | default dict -}}
{{- $given := pick $flags "auto-compaction-retention" "experimental-auto-compaction-retention" -}}
{{- if and (not $given) (eq (dig "auto-compaction-mode" "periodic" $flags | toString) "periodic") -}}
auto-compaction-retention: 1h
{{- end -}}
{{- $keepsAll := and $given (not (regexMatch "[1-9]" (values $given | toJson))) -}}
{{- if not (or $keepsAll (hasKey $flags "auto-compaction-near-quota")) }}
auto-compaction-near-quota: true
{{- end -}}
{{- end -}}

{{/*
OpenShift assigns the IDs, and refuses the default ones. A release that already has a user keeps it, because
only that user can read its files.
*/}}
{{- define "kvorum.podSecurityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) -}}
{{- if and (.Capabilities.APIVersions.Has "security.openshift.io/v1") (not .Values.keepIdsOnOpenShift) -}}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.name" .) -}}
  {{- $kept := dig "spec" "template" "spec" "securityContext" dict $live -}}
  {{- range $field := list "runAsUser" "runAsGroup" "fsGroup" -}}
    {{- if and (eq (int (get $context $field)) 10001) (not (hasKey $kept $field)) -}}
      {{- $_ := unset $context $field -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $context -}}
{{- end -}}

{{- define "kvorum.archiveMount" -}}/var/lib/kvorum-archive{{- end -}}

{{/* What the pods of the members and of the Job have in common. */}}
{{- define "kvorum.podSettings" -}}
automountServiceAccountToken: false
# A Service named etcd would otherwise add variables that begin with ETCD_.
enableServiceLinks: false
{{- range $field := list "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with include "kvorum.podSecurityContext" . | fromJson }}
securityContext: {{ toJson . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "kvorum.containerSettings" -}}
image: {{ include "kvorum.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The variables with which kvorumctl connects. Takes the root context and the endpoint. */}}
{{- define "kvorum.ctlEnv" -}}
{{- $tls := (first .).Values.tls.client -}}
- {name: ETCDCTL_ENDPOINTS, value: {{ last . | quote }}}
{{- if $tls.enabled }}
- {name: ETCDCTL_CACERT, value: /etc/kvorum/tls/ca.crt}
{{- end }}
{{- if $tls.requireCertificate }}
- {name: ETCDCTL_CERT, value: /etc/kvorum/tls/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/kvorum/tls/tls.key}
{{- end }}
{{- end -}}

{{- define "kvorum.affinity" -}}
{{- $selector := dict "matchLabels" (include "kvorum.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if $affinity.podAntiAffinity -}}
{{- else if eq .Values.antiAffinity "required" -}}
  {{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- else if eq .Values.antiAffinity "preferred" -}}
  {{- $terms := list (dict "weight" 100 "podAffinityTerm" $term) -}}
  {{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $terms) -}}
{{- end -}}
{{- toJson $affinity -}}
{{- end -}}

{{/*
The template of the members' pods. Nothing in it may depend on "replicas", on the time or on the release's revision:
each change restarts all members, and a restart while two of five members are leaving would stop the cluster.
*/}}
{{- define "kvorum.pod" -}}
{{- $wait := include "kvorum.settleSeconds" . -}}
metadata:
  labels:
    {{- merge (include "kvorum.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    {{- merge (dict "kvorum/force-new-cluster" "false") (.Values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "kvorum.podSettings" . | nindent 2 }}
  affinity: {{ include "kvorum.affinity" . }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{ toJson . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ add $wait 30 }}
  containers:
    - name: kvorum
      {{- include "kvorum.containerSettings" . | nindent 6 }}
      args:
        {{- range $flags := list (include "kvorum.flags" . | fromYaml) (include "kvorum.defaultFlags" . | fromYaml) .Values.flags }}
        {{- range $flag, $value := $flags }}
        {{- /* Helm would print a large number with an exponent. JSON does not. */}}
        - {{ printf "--%s=%s" $flag (ternary (toString $value) (toJson $value) (kindIs "string" $value)) | quote }}
        {{- end }}
        {{- end }}
      env:
        - name: POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        # The kubelet reads the next two values at each start of the container.
        - name: ETCD_INITIAL_CLUSTER
          valueFrom: {configMapKeyRef: {name: {{ include "kvorum.name" . }}-peers, key: initial-cluster}}
        - name: ETCD_FORCE_NEW_CLUSTER
          valueFrom: {fieldRef: {fieldPath: "metadata.annotations['kvorum/force-new-cluster']"}}
        {{- $self := printf "%s://$(POD).%s:2379" (include "kvorum.clientScheme" .) (include "kvorum.domain" .) }}
        {{- include "kvorum.ctlEnv" (list . $self) | nindent 8 }}
        {{- with .Values.archive.s3.region }}
        - {name: AWS_REGION, value: {{ quote . }}}
        {{- end }}
        {{- with .Values.archive.s3.endpoint }}
        - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      {{- with .Values.archive.s3.existingSecret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 5
        timeoutSeconds: 5
        # A member opens its database and reads its log before it responds.
        failureThreshold: 360
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # A learner is not ready, so a rolling update waits until the member votes again.
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        periodSeconds: 5
        timeoutSeconds: 5
      # The member continues to vote until the others have a quorum without it, or are all terminating too.
      lifecycle:
        preStop:
          httpGet: {path: "/stopz?wait={{ $wait }}&terminating=true", port: metrics}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kvorum}
        - {name: tmp, mountPath: /tmp}
        {{- if .Values.tls.client.enabled }}
        - {name: tls, mountPath: /etc/kvorum/tls, readOnly: true}
        {{- end }}
        {{- if .Values.tls.peer.enabled }}
        - {name: peer-tls, mountPath: /etc/kvorum/peer-tls, readOnly: true}
        {{- end }}
        {{- if .Values.archive.existingClaim }}
        - {name: archive, mountPath: {{ include "kvorum.archiveMount" . }}}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- if .Values.tls.client.enabled }}
    - {name: tls, secret: {secretName: {{ include "kvorum.clientSecret" . | quote }}, defaultMode: 288}}
    {{- end }}
    {{- if .Values.tls.peer.enabled }}
    - {name: peer-tls, secret: {secretName: {{ include "kvorum.peerSecret" . | quote }}, defaultMode: 288}}
    {{- end }}
    {{- with .Values.archive.existingClaim }}
    - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}

{{/* The time within which the leader removes departed members, even if one election restarts its timer. */}}
{{- define "kvorum.settleSeconds" -}}{{ add (mul 2 (int .Values.removeAfterSeconds)) 10 }}{{- end -}}
