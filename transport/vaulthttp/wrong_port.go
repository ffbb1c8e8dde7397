package vaulthttp

import (
	"net/http"
	"strings"
)

// rejectGRPC tells a gRPC client which port to use. Such a client shows only a status of its own
// protocol. 12 is UNIMPLEMENTED, which is also how it reads an HTTP status 404.
func (x *exchange) rejectGRPC() bool {
	if !strings.HasPrefix(x.r.Header.Get("Content-Type"), "application/grpc") || strings.HasPrefix(x.r.URL.Path, "/v1/") {
		return false
	}
	h := x.w.Header()
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Status", "12")
	// Released SDKs recognize the wrong port by the first words.
	h.Set("Grpc-Message", "unexpected HTTP status code 404: this port serves the HTTP API; connect to the gRPC port, which is 8210 by default")
	x.w.WriteHeader(http.StatusOK)
	return true
}
