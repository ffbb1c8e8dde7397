{{- if .Values.sync.enabled }}
{{- $this := list . "sync" }}
{{- $name := include "conclave.component.clusterName" $this }}
{{ include "conclave.component.account" $this }}
---
# Each namespace grants its service accounts, Secrets and workloads by name, in a Role of its own.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
rules:
  - {apiGroups: [conclave-secrets.io], resources: [syncedsecrets], verbs: [list, watch]}
  - {apiGroups: [conclave-secrets.io], resources: [syncedsecrets/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - kind: ServiceAccount
    name: {{ include "conclave.component.name" $this }}
    namespace: {{ include "conclave.systemNamespace" . | quote }}
{{- range $role, $verbs := dict "view" (list "get" "list" "watch") "edit" (list "create" "update" "patch" "delete" "deletecollection") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}.{{ $role }}
  labels:
    {{- include "conclave.labels" $ | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
rules:
  - {apiGroups: [conclave-secrets.io], resources: [syncedsecrets], verbs: {{ toJson $verbs }}}
{{- end }}
{{- end }}
