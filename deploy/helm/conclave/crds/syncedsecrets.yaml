apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syncedsecrets.conclave-secrets.io
spec:
  group: conclave-secrets.io
  scope: Namespaced
  names: {kind: SyncedSecret, plural: syncedsecrets, singular: syncedsecret}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Path, type: string, jsonPath: .spec.path}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Rolled Out, type: string, jsonPath: '.status.conditions[?(@.type=="RolledOut")].status'}
        - {name: Version, type: integer, jsonPath: .status.version}
        - {name: Confirmed, type: integer, jsonPath: .status.confirmedVersion}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: Keeps the Secret of the same name current with a secret in Conclave.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - rule: size(self.metadata.name) <= 63
              message: the name must have at most 63 characters, because it is part of an annotation
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [serviceAccountName, role, path]
              x-kubernetes-validations:
                - rule: >-
                    self.serviceAccountName == oldSelf.serviceAccountName && self.role == oldSelf.role &&
                    self.authPath == oldSelf.authPath && self.__namespace__ == oldSelf.__namespace__ && self.type == oldSelf.type
                  message: serviceAccountName, role, authPath, namespace and type cannot change; create another SyncedSecret
              properties:
                serviceAccountName:
                  description: The service account in this namespace that the controller authenticates as.
                  type: string
                  maxLength: 253
                  pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'
                role:
                  description: The role in the auth method. It must accept the audience "conclave".
                  type: string
                  maxLength: 256
                  pattern: '^[!-~]+$'
                authPath:
                  description: The path of the kubernetes or jwt auth method.
                  type: string
                  default: auth/kubernetes
                  maxLength: 512
                  pattern: '^([!-~]+/)?auth/[!-~]+$'
                namespace:
                  description: The namespace in Conclave. Empty means the root namespace.
                  type: string
                  default: ""
                  maxLength: 512
                  pattern: '^[!-~]*$'
                path:
                  description: A secret such as secret/app, or credentials such as database/creds/app.
                  type: string
                  maxLength: 1024
                  pattern: '^[^#?/][^#?]*$'
                type:
                  description: The type of the Secret.
                  type: string
                  default: Opaque
                  enum: [Opaque, kubernetes.io/basic-auth, kubernetes.io/dockerconfigjson, kubernetes.io/ssh-auth, kubernetes.io/tls]
                templates:
                  description: The keys of the Secret, each with a template of the fields. Without templates, each field is a key.
                  type: object
                  maxProperties: 100
                  additionalProperties: {type: string, maxLength: 65536}
                workloads:
                  description: The workloads in this namespace that are rolled when the Secret changes.
                  type: array
                  maxItems: 50
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [kind, name]
                  items:
                    type: object
                    required: [kind, name]
                    properties:
                      kind: {type: string, enum: [Deployment, StatefulSet, DaemonSet]}
                      name: {type: string, maxLength: 253, pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'}
            status:
              type: object
              properties:
                observedGeneration: {type: integer, format: int64}
                version:
                  description: The version in the Secret, or 0 if the path has no versions.
                  type: integer
                  minimum: 0
                  maximum: 4294967295
                confirmedVersion:
                  description: The version that Conclave lists as in use.
                  type: integer
                  minimum: 0
                  maximum: 4294967295
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
