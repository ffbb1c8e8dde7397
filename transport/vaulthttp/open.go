package vaulthttp

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/discovery"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// open are the endpoints that answer whoever asks, also while the node is sealed. Some monitors
// read their fields, so they are all there.
var open = map[string]opened{
	"/v1/sys/health":      {[]string{"GET", "HEAD"}, "return 200 if this node serves requests, 472 in a follower or fenced cluster, and otherwise 503", health},
	"/v1/sys/seal-status": {[]string{"GET"}, "report whether this node is sealed", sealStatus},
	"/v1/sys/leader":      {[]string{"GET"}, "report which node is the leader", leader},
	"/v1/sys/init":        {[]string{"GET", "PUT", "POST"}, "report that the cluster is initialized", initialized},
	"/v1/sys/unseal":      {[]string{"PUT", "POST"}, `submit a key share, as in {"key": "..."}`, unseal},
	discovery.Path:        {[]string{"GET"}, "return the gRPC addresses and the cluster CA", discover},
}

type opened struct {
	methods []string
	summary string
	answer  func(context.Context, *exchange) (status int, body any, err error)
}

func (o opened) serve(ctx context.Context, x *exchange) {
	status, body, err := 0, any(nil), error(errMethod)
	if slices.Contains(o.methods, x.r.Method) {
		status, body, err = o.answer(ctx, x)
	}
	x.respond(status, body, err)
}

// respond answers without an envelope, or with the error.
func (x *exchange) respond(status int, body any, err error) {
	if err != nil {
		x.fail(err)
		return
	}
	x.write(status, body)
}

// statusSecondary is what Vault answers on a secondary for disaster recovery.
const statusSecondary = 472

// health tells load balancers by its status whether to send requests here. Every unsealed node
// of a cluster that serves does, so none is a standby. A node has no certificate before its cluster
// is made, so whoever reaches it finds it initialized.
func health(_ context.Context, x *exchange) (int, any, error) {
	o, mode := x.Core.PublicStatus(), x.Core.Replication.Mode()
	name, status := "activecode", http.StatusOK
	switch {
	case o.Sealed:
		name, status = "sealedcode", http.StatusServiceUnavailable
	case !x.Ready():
		name, status = "haunhealthycode", http.StatusServiceUnavailable
	case mode == "secondary":
		name, status = "drsecondarycode", statusSecondary
	}
	if wanted := x.r.URL.Query().Get(name); wanted != "" {
		code, err := strconv.Atoi(wanted)
		if err != nil || code < 200 || code > 599 {
			return 0, nil, fault.New(fault.Invalid, "%s must be an HTTP status code from 200 to 599", name)
		}
		status = code
	}
	return status, struct {
		Initialized        bool   `json:"initialized"`
		Sealed             bool   `json:"sealed"`
		Standby            bool   `json:"standby"`
		PerformanceStandby bool   `json:"performance_standby"`
		PerformanceMode    string `json:"replication_performance_mode"`
		RecoveryMode       string `json:"replication_dr_mode"`
		Time               int64  `json:"server_time_utc"`
		Version            string `json:"version"`
		Enterprise         bool   `json:"enterprise"`
		ClusterName        string `json:"cluster_name,omitempty"`
		ClusterID          string `json:"cluster_id,omitempty"`
	}{
		Initialized: true, Sealed: o.Sealed, PerformanceMode: "disabled", RecoveryMode: mode, Time: time.Now().Unix(), Version: engine.VaultVersion,
		ClusterName: state.ClusterName(o.Cluster), ClusterID: o.Cluster,
	}, nil
}

// errSealed is in the words that clients look for.
var errSealed = fault.New(fault.Sealed, "Vault is sealed")

// sealForm is how Vault tells of the seal.
type sealForm struct {
	Type         string `json:"type"`
	Initialized  bool   `json:"initialized"`
	Sealed       bool   `json:"sealed"`
	Threshold    int    `json:"t"`
	Shares       int    `json:"n"`
	Progress     int    `json:"progress"`
	Nonce        string `json:"nonce"`
	Version      string `json:"version"`
	BuildDate    string `json:"build_date"`
	Migration    bool   `json:"migration"`
	ClusterName  string `json:"cluster_name,omitempty"`
	ClusterID    string `json:"cluster_id,omitempty"`
	RecoverySeal bool   `json:"recovery_seal"`
	StorageType  string `json:"storage_type"`
}

func sealOf(o core.PublicStatus) *sealForm {
	return &sealForm{
		Type: "shamir", Initialized: true, Sealed: o.Sealed, Threshold: o.Threshold, Shares: o.Shares, Progress: o.Progress, Nonce: o.Nonce, Version: engine.VaultVersion,
		ClusterName: state.ClusterName(o.Cluster), ClusterID: o.Cluster, StorageType: "raft",
	}
}

func sealStatus(_ context.Context, x *exchange) (int, any, error) {
	return http.StatusOK, sealOf(x.Core.PublicStatus()), nil
}

// initialized answers like a server that has its cluster, as every node does that can be reached.
func initialized(_ context.Context, x *exchange) (int, any, error) {
	if x.r.Method != http.MethodGet {
		return 0, nil, fault.New(fault.Invalid, "Vault is already initialized; to create another cluster, run 'conclave operator init' on a new node")
	}
	return http.StatusOK, map[string]bool{"initialized": true}, nil
}

// leader tells who leads the cluster. Clients need not care, as every node serves.
func leader(_ context.Context, x *exchange) (int, any, error) {
	o := x.Core.PublicStatus()
	if o.Sealed {
		return 0, nil, errSealed
	}
	return http.StatusOK, struct {
		Enabled bool   `json:"ha_enabled"`
		IsSelf  bool   `json:"is_self"`
		Address string `json:"leader_address"`
		Cluster string `json:"leader_cluster_address"`
		Standby bool   `json:"performance_standby"`
		WAL     int    `json:"performance_standby_last_remote_wal"`
	}{Enabled: true, IsSelf: o.Leads, Address: member.HTTPAddress(o.Leader), Cluster: member.ClusterAddress(o.Leader)}, nil
}

// unseal takes a share. Shares may go to any node.
func unseal(ctx context.Context, x *exchange) (int, any, error) {
	text, err := x.input()
	if err != nil {
		return 0, nil, err
	}
	var in struct {
		Key   string `json:"key"`
		Reset bool   `json:"reset"`
	}
	if len(text) > maxHeader || json.Unmarshal(text, &in) != nil || in.Key == "" && !in.Reset {
		return 0, nil, fault.New(fault.Invalid, "'key' must be specified in request body as JSON, or 'reset' set to true")
	}
	r := &core.Request{Ops: []core.Op{{
		Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{Share: []byte(in.Key), Reset_: in.Reset},
	}}}
	x.connection(r)
	out, err := x.Core.Unseal(ctx, r)
	if err != nil {
		return 0, nil, err
	}
	s := sealOf(x.Core.PublicStatus())
	if s.Sealed, s.Progress, s.Nonce = out.Sealed, int(out.Progress), out.Nonce; !s.Sealed {
		s.Progress = 0
	}
	return http.StatusOK, s, nil
}

func discover(_ context.Context, x *exchange) (int, any, error) {
	if x.Discovery == nil {
		return 0, nil, fault.New(fault.NotFound, "this server has no gRPC API")
	}
	return http.StatusOK, x.Discovery(), nil
}
