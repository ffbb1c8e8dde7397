package vaulthttp

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/operate/sys"
	"github.com/conclave-secrets/conclave/engine"
)

// wantsHelp reports whether the request asks about its path. As in Vault, it then has no effect,
// whatever its method is.
func (x *exchange) wantsHelp() bool {
	return x.r.URL.RawQuery != "" && x.r.URL.Query().Get("help") != ""
}

// help returns the description of the path, as 'vault path-help' reads it.
func (x *exchange) help(ctx context.Context) (int, any, error) {
	path, err := x.below()
	if err != nil {
		return 0, nil, err
	}
	path = strings.TrimSuffix(path, "/")
	if o, ok := open["/v1/"+path]; ok {
		return ownHelp(path, o.summary+"; requires no token")
	}
	if _, ok := snapshot.VaultPaths[path]; ok {
		return ownHelp(path, "save or restore a snapshot of the cluster, as 'vault operator raft snapshot' does")
	}
	r := &core.Request{Ops: []core.Op{{Verb: engine.Read, Path: path, Input: new(conclavev1.CallRequest)}}}
	x.connection(r)
	if err := x.headers(r); err != nil {
		return 0, nil, err
	}
	e := x.Core.Route(ctx, r)
	r.Ops[0].Alias = nil
	r.WrapTTL, r.Ops[0].Verb, r.Ops[0].Path = 0, engine.Read, strings.TrimSuffix(e.Namespace+sys.HelpPath+r.Ops[0].Path[len(e.Namespace):], "/")
	results, _, err := x.Core.Do(ctx, r)
	if err != nil {
		return 0, nil, err
	}
	text, err := x.Core.Encode(results[0].Output)
	return http.StatusOK, json.RawMessage(text), err
}

// ownHelp describes an endpoint that the edge answers without a route.
func ownHelp(path, summary string) (int, any, error) {
	return http.StatusOK, map[string]string{"help": fmt.Sprintf("Request: %s\n\n## DESCRIPTION\n\n%s\n", path, summary)}, nil
}
