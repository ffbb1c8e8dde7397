{{- $name := include "conclave.fullname" . }}
{{- $replicas := int .Values.replicas }}
{{- if gt $replicas (int .Values.maxReplicas) }}
{{- fail "replicas exceeds maxReplicas: raise maxReplicas, and in an initialized cluster also run 'conclave operator join-rule set'" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if le (mul $replicas 2) (int64 .spec.replicas) }}
{{- fail (printf "scaling from %d to %d replicas would lose the quorum; more than half of the pods must remain in each step" (int .spec.replicas) $replicas) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $replicas }}
  # A sealed node is not ready, and needs its peers to be unsealed.
  podManagementPolicy: Parallel
  updateStrategy:
    # Nothing unseals a single node after a restart, unless it has a seal.
    type: {{ if or (gt $replicas 1) .Values.seal.keySecret .Values.seal.config }}RollingUpdate{{ else }}OnDelete{{ end }}
  selector:
    matchLabels: {{- include "conclave.serverSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "conclave.serverSelector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/config" (include "conclave.config" . | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      securityContext: {{- include "conclave.podSecurityContext" . | nindent 8 }}
      topologySpreadConstraints:
        {{- range $key, $action := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.machines }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $action }}
          labelSelector:
            matchLabels: {{- include "conclave.serverSelector" $ | nindent 14 }}
        {{- end }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
        - name: conclave
          image: {{ include "conclave.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: https, containerPort: 8200}
            - {name: grpc, containerPort: 8210}
            - {name: peer, containerPort: 8211}
            - {name: gossip, containerPort: 8212}
            - {name: gossip-udp, containerPort: 8212, protocol: UDP}
            - {name: telemetry, containerPort: 8213}
          readinessProbe:
            httpGet: {path: /readyz, port: telemetry}
            periodSeconds: 2
            timeoutSeconds: 2
          # A restart seals the node, so the probe is slow to give up.
          livenessProbe:
            httpGet: {path: /healthz, port: telemetry}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 12
          lifecycle:
            preStop:
              exec:
                command: [conclave, operator, restart-grant, --wait, {{ sub .Values.terminationGracePeriodSeconds 20 }}s]
          securityContext: {{- include "conclave.containerSecurityContext" . | nindent 12 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            # The data directory is inside the volume, whose root belongs to root.
            - {name: data, mountPath: /var/lib}
            - {name: config, mountPath: /etc/conclave, readOnly: true}
            - {name: join-token, mountPath: /var/run/secrets/conclave, readOnly: true}
            {{- if .Values.seal.keySecret }}
            - {name: seal, mountPath: /var/run/secrets/conclave-seal, readOnly: true}
            {{- end }}
            {{- if (.Values.tls).secretName }}
            - {name: http-certificate, mountPath: /var/run/secrets/conclave-tls, readOnly: true}
            {{- end }}
            {{- if .Values.backup.enabled }}
            - {name: backups, mountPath: /var/backups/conclave}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: join-token
          projected:
            sources:
              - serviceAccountToken: {path: join-token, audience: conclave-join, expirationSeconds: 600}
        {{- with .Values.seal.keySecret }}
        # Without the Secret, the pod must still start, so that key shares can unseal it.
        - name: seal
          secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true} # 0440
        {{- end }}
        {{- with (.Values.tls).secretName }}
        # The Secret is optional, because this cluster can be the one that issues it.
        - name: http-certificate
          secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true} # 0440
        {{- end }}
        {{- if .Values.backup.enabled }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ default (printf "%s-backups" $name) .Values.backup.existingClaim | quote }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote .Values.storage.size }}}}
{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "conclave.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "conclave.serverSelector" . | nindent 6 }}
{{- end }}
