package servers

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// fencePath changes with the secrets of any server, because a scan is not guarded.
const fencePath = "core/app-servers-fence"

const (
	maxServers = 1000 // of an app
	maxHost    = 255
	maxText    = 4096
	maxReport  = 256 << 10
)

var errNotAdopted = fault.New(fault.Denied, "permission denied: this requires a certificate of the app's identity \"adopted\"; run 'conclave adopt' on the server")

func (r *request) serverPath(id string) string { return serversPrefix + r.id + "/" + id }

// ownServer loads or starts the record of the caller.
func (r *request) ownServer() (*peerv1.ServerRecord, error) {
	if !r.isApp() || !access.IsCertificate(r.caller.Record) {
		return nil, errNotAdopted
	}
	cert, err := state.Read(r.tx, r.caller.Record, new(conclavev1.Certificate))
	if err != nil || cert.App != r.id+"/adopted" {
		return nil, cmp.Or[error](err, errNotAdopted)
	}
	_, id := r.Readers.Identify(r.ctx, r.call)
	x, err := state.Read(r.tx, r.serverPath(id), new(peerv1.ServerRecord))
	if err != nil || x.Server != nil {
		return x, err
	}
	if r.tx.View.Reaches(r.serverPath(""), maxServers) {
		return nil, fault.New(fault.Exhausted, "the app has reached the limit of %d servers; run 'conclave delete sys/apps/%s/servers/ID' for those that no longer exist", maxServers, advice.Quote(r.id))
	}
	x.Server, x.Applied = &conclavev1.AppServer{Id: id, App: r.id}, r.call.Now.Unix()
	return x, nil
}

func (r *request) saveServer(x *peerv1.ServerRecord) error {
	var index engine.Index
	if x.Server.Result == failed {
		index.Version = 1
	}
	return state.WriteIndexed(r.tx, r.serverPath(x.Server.Id), x, index)
}

func (s *Store) report(ctx context.Context, call *engine.Call, in *conclavev1.ReportServerRequest) (*conclavev1.Nothing, error) {
	r, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	x, err := r.ownServer()
	if err = cmp.Or(err, engine.CheckLine("host", in.Host, maxHost)); err != nil {
		return nil, err
	}
	if proto.Size(in) > maxReport {
		return nil, fault.New(fault.Invalid, "the record of a server can have at most %d KiB; split its files among several apps", maxReport>>10)
	}
	before := proto.CloneOf(x.Server)
	x.Server.Host, x.Server.Secrets = in.Host, nil
	for _, u := range in.Secrets {
		if err := cmp.Or(engine.CheckLine("blocker", u.GetBlocker(), maxText), engine.CheckLine("files", u.GetFiles(), maxText)); err != nil {
			return nil, err
		}
		if ok, err := r.mayRecord(before, u); err != nil {
			return nil, err
		} else if ok {
			x.Server.Secrets = append(x.Server.Secrets, u)
		}
	}
	changes := map[string]*peerv1.ServerRecord{r.serverPath(x.Server.Id): x}
	if len(in.Secrets) == 0 {
		changes[r.serverPath(x.Server.Id)] = nil
	}
	if old := r.serverPath(in.Replaces); in.Replaces != "" && r.tx.View.RevisionOf(old) != 0 && !r.isEnrolled(in.Replaces) {
		changes[old] = nil
	}
	call.Audit("host", in.Host)
	return new(conclavev1.Nothing), r.replace(changes)
}

// mayRecord reports whether a server can list a secret. Its files keep a value after it has lost
// access, so an entry that it already has suffices. Otherwise it could block any rotation.
func (r *request) mayRecord(before *conclavev1.AppServer, u *conclavev1.ServerSecret) (bool, error) {
	switch _, _, err := r.Readers.Readable(r.ctx, r.call, u.GetPath()); {
	case fault.Is(err, fault.NotFound):
		return false, nil
	case !fault.Is(err, fault.Denied):
		return err == nil, err
	case slices.ContainsFunc(before.Secrets, func(x *conclavev1.ServerSecret) bool { return x.Path == u.Path }):
		return true, nil
	}
	m, name := r.locate(u.Path)
	custom, err := r.custom(r.unguarded(), m, name)
	listed := custom[exposure.ServerPrefix+before.Id] != ""
	if err == nil && !listed && u.Blocker != "" {
		err = fault.New(fault.Precondition, "this server would keep the old value of %s, but cannot block its rotation; let the app read that secret, and repeat 'conclave adopt'", u.Path)
	}
	return listed, err
}

func (r *request) isEnrolled(serial string) bool {
	for record, x := range r.tx.View.Scan(access.CertificatesPrefix, "") {
		if access.FirstSerial(record, x) == serial && access.Lives(x, r.call.Now) {
			return true
		}
	}
	return false
}

func (s *Store) remove(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	r, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	id := access.FirstOf(r.tx.View, call.Param("id"))
	path := r.serverPath(id)
	switch revoked, err := r.revoke(id); {
	case err != nil:
		return nil, err
	case r.tx.View.RevisionOf(path) != 0:
		return new(conclavev1.Nothing), r.replace(map[string]*peerv1.ServerRecord{path: nil})
	case !revoked:
		return nil, fault.New(fault.NotFound, "the app has no such server; run 'conclave read sys/apps/%s/servers'", advice.Quote(r.id))
	}
	return new(conclavev1.Nothing), nil
}

// revoke revokes a certificate of the app with its renewals. Its server need not have a record.
func (r *request) revoke(serial string) (found bool, err error) {
	for record := range r.tx.View.Scan(access.CertificatesPrefix+serial+"/", "") {
		cert, err := state.Read(r.tx, record, new(conclavev1.Certificate))
		if err != nil || !strings.HasPrefix(cert.App+"/", r.id+"/") {
			return false, err
		}
		if err := r.tx.View.CheckRemovable(record); err != nil {
			return false, err
		}
		found = true
		r.tx.Delete(record)
		r.call.Audit("serial", serial)
	}
	return found, nil
}

// replace writes records by path, or deletes them for nil, and updates their secrets' metadata.
func (r *request) replace(changes map[string]*peerv1.ServerRecord) error {
	r.tx.Guard(fencePath)
	r.tx.Put(fencePath, new(engine.Record))
	all, err := r.describe(serversPrefix)
	if err != nil {
		return err
	}
	users := map[string]map[string]user{} // by secret and server
	affect := func(x *conclavev1.AppServer) {
		for _, u := range x.Secrets {
			users[u.Path] = map[string]user{}
		}
	}
	var changed, gone []string
	for path, x := range changes {
		id := path[len(r.serverPath("")):]
		changed = append(changed, id)
		if i := slices.IndexFunc(all, func(old *conclavev1.AppServer) bool { return path == serversPrefix+old.App+"/"+old.Id }); i >= 0 {
			affect(all[i])
			all = slices.Delete(all, i, i+1)
		}
		if x == nil {
			r.tx.Delete(path)
			gone = append(gone, id)
			continue
		}
		affect(x.Server)
		all, err = append(all, x.Server), cmp.Or(err, r.saveServer(x))
	}
	for _, x := range all {
		for _, u := range x.Secrets {
			if users[u.Path] != nil {
				users[u.Path][x.Id] = userOf(x, u)
			}
		}
	}
	for path := range users {
		err = cmp.Or(err, r.updateMetadata(path, users[path], changed))
	}
	return cmp.Or(err, r.forgetTurns(gone))
}

func (r *request) forgetTurns(ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	servers, err := r.Rollouts.Servers(r.tx, r.call.Now, r.id)
	if err != nil {
		return err
	}
	for _, id := range ids {
		servers.Forget(id)
	}
	return servers.Save()
}
