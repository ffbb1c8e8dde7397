apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "conclave.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
data:
  conclave.hcl: |
    {{- include "conclave.config" . | nindent 4 }}
