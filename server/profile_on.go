//go:build profile

package server

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"strconv"
)

// serveProfiles serves runtime profiles. They show paths, so only benchmark builds do.
func serveProfiles(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("POST /debug/contention/{rate}", func(_ http.ResponseWriter, r *http.Request) {
		rate, _ := strconv.Atoi(r.PathValue("rate")) // 0 turns sampling off
		runtime.SetMutexProfileFraction(rate)
	})
}
