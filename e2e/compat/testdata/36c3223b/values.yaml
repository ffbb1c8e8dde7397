# Every value of this release's chart, except for the alternatives in values-openshift.yaml.
fullnameOverride: secrets
image: {repository: registry.example/conclave, tag: "1.10", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
user: 1000
group: 2000
replicas: 5
maxReplicas: 7
clusterDomain: k8s.example
names: [vault.example.com]
datacenter: east
extraConfig: |
  ui               = true
  election_timeout = "3s"
  audit {
    compress = true
    max_age  = "400d"
  }
  audit_sink "soc" {
    type    = "syslog"
    address = "tls://logs.example.com:6514"
    format  = "cef"
  }
storage: {size: 50Gi, className: fast}
seal:
  keySecret: seal-key
  config: |
    seal "exec" {
      name    = "tang"
      command = ["/usr/local/libexec/conclave-seal"]
    }
backup: {enabled: true, every: 12h, keep: 14, size: 100Gi, className: shared}
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
networkPolicy:
  enabled: true
  peers: [{ipBlock: {cidr: 10.1.0.0/16}}]
  clients: [{namespaceSelector: {matchLabels: {team: shop}}}]
monitoring:
  podMonitor: true
  interval: 15s
  labels: {release: prometheus}
  rules: |
    groups: [{name: conclave, rules: [{alert: Down, expr: up == 0}]}]
  dashboard: '{"title": "Conclave"}'
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}
terminationGracePeriodSeconds: 180
spread: {zones: DoNotSchedule, machines: DoNotSchedule}
nodeSelector: {pool: vault}
tolerations: [{key: vault, operator: Exists}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
priorityClassName: high
podAnnotations: {example.com/reason: test}
podLabels: {team: platform}
serviceAccountAnnotations: {example.com/role: unseal}
extraEnv: [{name: GOMEMLIMIT, value: 1500MiB}]
extraVolumes: [{name: plugins, emptyDir: {}}]
extraVolumeMounts: [{name: plugins, mountPath: /usr/local/libexec}]
caNamespaces: [billing]
systemNamespace: {name: vault-system, create: true}
injector:
  enabled: true
  replicas: 3
  vaultAnnotations: false
  namespaceExpressions: [{key: team, operator: Exists}]
  tls:
    secretName: injector-tls
    webhookAnnotations: {cert-manager.io/inject-ca-from: vault-system/injector}
  resources: {requests: {cpu: 50m, memory: 96Mi}}
  nodeSelector: {pool: system}
  tolerations: [{key: system, operator: Exists}]
  priorityClassName: medium
sync:
  enabled: true
  resources: {requests: {cpu: 60m, memory: 256Mi}}
  nodeSelector: {pool: sync}
  tolerations: [{key: sync, operator: Exists}]
  priorityClassName: low
