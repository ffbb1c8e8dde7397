{{- if and (include "conclave.hasSystem" .) .Values.systemNamespace.create }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ include "conclave.systemNamespace" . }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
    pod-security.kubernetes.io/enforce: restricted
{{- end }}
