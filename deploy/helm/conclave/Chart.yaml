apiVersion: v2
name: conclave
description: A replicated secrets manager with Vault's HTTP API
type: application
version: 0.8.0-dev
appVersion: 0.8.0-dev
# Join tokens name their pod, and the injector adds native sidecars.
kubeVersion: ">= 1.30.0-0"
home: https://github.com/conclave-secrets/conclave
keywords: [secrets, vault]
