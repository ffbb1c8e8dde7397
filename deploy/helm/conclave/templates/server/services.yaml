{{- if not (.Values.external).address }}
{{- $name := include "conclave.fullname" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "conclave.serverSelector" . | nindent 4 }}
  ports:
    - {name: https, port: 8200, targetPort: https}
    - {name: grpc, port: 8210, targetPort: grpc}
---
# The names of the pods, which must resolve while the nodes are sealed.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "conclave.serverSelector" . | nindent 4 }}
  ports:
    - {name: https, port: 8200, targetPort: https}
    - {name: grpc, port: 8210, targetPort: grpc}
    - {name: peer, port: 8211, targetPort: peer}
{{- if .Values.route.enabled }}
---
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
spec:
  host: {{ required "route.host is required, because the node certificates must contain it" .Values.route.host | quote }}
  to: {kind: Service, name: {{ $name }}}
  port: {targetPort: https}
  tls: {termination: passthrough}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "conclave.serverSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8210}, {port: 8211}, {port: 8212}, {port: 8212, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "conclave.serverSelector" . | nindent 14 }}
        {{- with .Values.networkPolicy.peers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    - ports: [{port: 8200}, {port: 8210}, {port: 8213}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    # The upgrade check asks each node for its version.
    - ports: [{port: 8210}]
      from:
        - podSelector:
            matchLabels: {{- include "conclave.component.selector" (list . "check") | nindent 14 }}
{{- end }}
{{- end }}
