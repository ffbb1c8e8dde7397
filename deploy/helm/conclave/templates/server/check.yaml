{{- /* Takes (list $ WEIGHT). Argo CD runs a pre-upgrade hook before every sync, even the first, so
       the hook depends on no other object of the chart. */}}
{{- define "conclave.check.metadata" -}}
name: {{ include "conclave.fullname" (first .) }}-check
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "conclave.labels" (first .) | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
{{- end -}}

{{- /* Only an explicit false skips the check. */}}
{{- if and (ne (toString .Values.upgradeCheck) "false") (not (.Values.external).address) }}
{{- $name := include "conclave.fullname" . }}
{{- $pod := include "conclave.podSpec" . | fromYaml }}
{{- $node := first $pod.containers }}
{{- /* The configuration can name a proxy's password file. A claim might be attached to a node's machine. */}}
{{- $volumes := dict "config" (first $pod.volumes) }}
{{- range $pod.volumes }}{{ if and $.Values.seal.keySecret (eq .name "seal") }}{{ $_ := set $volumes .name . }}{{ end }}{{ end }}
{{- range $volume := deepCopy (default list .Values.extraVolumes) }}
{{- range default (list $volume) ($volume.projected).sources }}
{{- range pick . "secret" "configMap" }}
{{- $_ := set . "optional" true }}
{{- $_ = set $volumes $volume.name $volume }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "conclave.check.metadata" (list . -2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "conclave.check.metadata" (list . -2) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets, controllerrevisions], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "conclave.caConfigMap" . }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "conclave.check.metadata" (list . -1) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-check}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-check, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "conclave.check.metadata" (list . 0) | nindent 2 }}
spec:
  backoffLimit: 0
  # An image that cannot be pulled fails the check before Helm's default timeout.
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- /* A sidecar of a service mesh would keep the Job from finishing. */}}
      labels: {{- merge (include "conclave.component.selector" (list . "check") | fromYaml) (dict "sidecar.istio.io/inject" "false") .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "linkerd.io/inject" "disabled") (include "conclave.podAnnotations" . | fromJson) | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-check
      {{- pick $pod "enableServiceLinks" "securityContext" "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" | toYaml | nindent 6 }}
      {{- with ($pod.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      containers:
        - args: [server, --check-config]
          {{- pick $node "name" "image" "imagePullPolicy" "securityContext" | toYaml | nindent 10 }}
          env:
            - {name: POD_NAME, value: {{ $name }}-0}
            - {name: POD_ZONE, value: ""}
            - name: CONCLAVE_CHART_UPGRADE
              value: {{ dict "release" .Release.Name "name" $name "ca_config_map" (include "conclave.caConfigMap" .) "replicas" (int .Values.replicas) "checksum" (include "conclave.podChecksum" .) "storage_size" .Values.storage.size "storage_class" .Values.storage.className "seal_secret" .Values.seal.keySecret "accepted_steps" (default "" .Values.acceptUpgradeSteps) | toJson | quote }}
            {{- /* The same sync may create what a variable refers to. */}}
            {{- range deepCopy (default list .Values.extraEnv) }}
            {{- range pick (default dict .valueFrom) "secretKeyRef" "configMapKeyRef" }}{{ $_ := set . "optional" true }}{{ end }}
            - {{ toJson . }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {cpu: 500m, memory: 256Mi}
          volumeMounts:
            {{- range $node.volumeMounts }}
            {{- if hasKey $volumes .name }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
      volumes:
        {{- range $volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
