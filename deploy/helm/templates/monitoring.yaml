{{- /* The dashboard selects jobs that begin with "kvorum". Each release has its own, so no alert fires twice. */ -}}
{{- $job := printf "kvorum/%s/%s" .Release.Namespace (include "kvorum.name" .) -}}
{{- $metadata := include "kvorum.metadata" (list . "") | fromYaml -}}
{{- $_ := merge $metadata.labels (.Values.monitoring.labels | default dict) -}}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "kvorum.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.rules }}
{{- $rules := .Files.Get "files/alerts.yml" | replace `job=~"kvorum.*"` (printf "job=%q" $job) | fromYaml }}
{{- /* The members cannot tell that a pod is missing if it has never joined, or if the leader has removed it. */}}
{{- range $group := $rules.groups }}
  {{- range $rule := $group.rules }}
    {{- if eq $rule.alert "KvorumMemberMissing" }}
      {{- $_ := set $rule "expr" (printf "count by (job) (up{job=%q}) < %d" $job (int $.Values.replicas)) }}
    {{- end }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  groups:
    {{- required "files/alerts.yml must be a symbolic link to deploy/monitoring/alerts.yml." $rules.groups | toYaml | nindent 4 }}
{{- end }}
