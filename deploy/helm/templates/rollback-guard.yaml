{{- /*
"helm rollback" renders nothing, so the checks do not run. It does run the hooks of the revision to which it returns.
That revision's hook creates a ConfigMap that each larger cluster already has, with other, immutable data. A rollback
that would remove members therefore fails before it changes anything, and the error shows the ConfigMap's name.

"helm template" sees no cluster and gets no guard: it has no rollback, and kubectl would keep the hook's ConfigMap.
*/ -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}
{{- range $size := untilStep 1 (int (add1 .Values.replicas)) 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list $ (printf "-use-helm-upgrade-to-scale-down-to-%d" $size)) | nindent 2 }}
  {{- if eq $size (int $.Values.replicas) }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: hook-succeeded
  {{- end }}
immutable: true
data:
  larger: {{ lt $size (int $.Values.replicas) | quote }}
{{- end }}
{{- end }}
