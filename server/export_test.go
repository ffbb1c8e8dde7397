package server

import "github.com/conclave-secrets/conclave/internal/kubeapi"

// Engines and Methods are the secrets engines and auth methods of a node.
var Engines, Methods = engines(), methods()

// SetAPI replaces the Kubernetes API of the node's own pod.
func (k *Kubernetes) SetAPI(api *kubeapi.Client) { k.api = api }
