{{- if and (include "conclave.hasSystem" .) .Values.systemNamespace.create }}
{{- $name := include "conclave.systemNamespace" . }}
{{- $owner := lookup "v1" "Namespace" "" $name | dig "metadata" "annotations" "meta.helm.sh/release-namespace" .Release.Namespace }}
{{- if ne $owner .Release.Namespace }}
{{- fail (printf "the namespace %s belongs to a release in %s; set systemNamespace.name to another name, such as %s-%s" $name $owner .Release.Namespace $name) }}
{{- end }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $name }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
    pod-security.kubernetes.io/enforce: restricted
{{- end }}
