# The values that exclude some of values.yaml. All others have their defaults.
fullnameOverride: secrets
image: {digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000"}
openshift: true
route: {enabled: true, host: vault.example.com}
backup: {enabled: true, existingClaim: snapshots}
networkPolicy: {enabled: false}
systemNamespace: {create: false}
injector:
  enabled: true
  tls: {renewAfterDays: 90, secretName: injector-tls, caBundle: the CA in PEM}
