// Package discovery defines what the HTTP port tells clients about the gRPC API.
package discovery

// Path is where a node serves its Document, without authentication.
const Path = "/v1/sys/discovery"

// Document is what a gRPC client needs to connect.
type Document struct {
	// Addresses are those of the nodes, beginning with the one that responds.
	Addresses []string `json:"addresses"`
	// CA has the cluster's trusted CA certificates in PEM.
	CA string `json:"ca"`
}
