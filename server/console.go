package server

import (
	"net/http"
	"slices"

	"github.com/conclave-secrets/conclave/transport/grpcapi"
	"github.com/conclave-secrets/conclave/web"
)

// console returns nil unless the configuration turns the web console on.
func (n *node) console() http.Handler {
	if !n.cfg.UI {
		return nil
	}
	api := &grpcapi.Server{Core: n.core, Logger: n.logger}
	return web.ForNode(api.ConsoleConn, n.core, slices.Concat([]string{n.cfg.Advertise, "localhost", "127.0.0.1", "::1"}, n.cfg.Names, n.cfg.Listen.tlsNames()))
}
