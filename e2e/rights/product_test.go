//go:build accept && linux

package rights

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/server/features"
)

// site is what clusters can share.
type site struct {
	authority *ca.Authority
	log       *audit.Log
	request   []byte // for certificates
}

func newSite(dir string) (s *site, err error) {
	s = &site{}
	if s.authority, err = ca.New("testcluster", epoch); err != nil {
		return nil, err
	}
	if s.request, err = coretest.Request(); err != nil {
		return nil, err
	}
	s.log, err = audit.Open(audit.Options{Dir: dir, Node: "n1"})
	return s, err
}

// product is a cluster of its own for each sequence.
type product struct {
	*site
	core     *core.Core
	node     *coretest.Node
	operator *x509.Certificate
	// What scripts name has other names there.
	tokens       map[string]named
	certificates map[string]proof
	entities     map[string]named
	groups       map[string]named
	names        map[string]string // of entities, by their ids
	methods      map[string]string // accessors of those that are enabled
}

// made is something that the cluster has given a name.
type named struct{ space, id, accessor string }

type proof struct {
	*x509.Certificate
	serial      string
	fingerprint []byte
}

func (s *site) cluster() (*product, error) {
	ctx, quiet := context.Background(), slog.New(slog.DiscardHandler)
	state := fsm.New(fsm.Options{Logger: quiet})
	p := &product{
		site: s, node: &coretest.Node{FSM: state, Clock: epoch},
		tokens: map[string]named{}, certificates: map[string]proof{}, entities: map[string]named{}, names: map[string]string{},
		groups: map[string]named{}, methods: map[string]string{},
	}
	p.core = core.New(core.Config{
		Features: features.Config{}.Build,
		ID:       "n1", Incarnation: 1, FSM: state, Audit: s.log, Logger: quiet,
		Engines: []engine.Engine{kv.Engine()}, Methods: []engine.Engine{approle.Engine(), coretest.Directory("people", false)},
	})
	p.core.Join(p.node)
	init, err := coretest.Init(ctx, p.core, s.authority)
	if err != nil {
		return nil, err
	}
	if p.operator, err = x509.ParseCertificate(init.Certificate); err != nil {
		return nil, err
	}
	return p, coretest.Unseal(ctx, p.core, init)
}

// method enables an auth method where it is used for the first time, and returns its accessor.
func (p *product) method(space, kind string) string {
	if p.methods[space+kind] == "" {
		p.ask(who{}, space, engine.Write, "sys/auth/"+kind, fields{"type": kind})
		out, _ := p.json(who{}, space, engine.Read, "sys/auth/"+kind, nil)
		p.methods[space+kind], _ = out["accessor"].(string)
	}
	return p.methods[space+kind]
}

// do makes a call.
func (p *product) do(by who, space string, wrapped time.Duration, ops ...core.Op) (proto.Message, answer) {
	r := &core.Request{ID: state.NewID(), Edge: "test", Remote: usual + ":1", Namespace: space, Ops: ops, WrapTTL: wrapped}
	if by.from != "" {
		r.Remote = by.from + ":1"
	}
	switch {
	case by.certificate != "":
		r.Certificate = p.certificates[by.certificate].Certificate
	case by.token == "":
		r.Certificate = p.operator
	}
	r.Token = p.tokens[by.token].id
	results, _, err := p.core.Do(context.Background(), r)
	switch {
	case err == nil:
		return results[0].Output, verdict(true)
	case fault.Is(err, fault.NotFound) && strings.HasPrefix(ops[0].Path, "secret/"):
		return nil, answer{outcome: done, why: err} // who may not read it hears that instead
	case fault.Is(err, fault.Denied), fault.Is(err, fault.Unauthenticated), fault.Is(err, fault.Precondition), fault.Is(err, fault.NotFound),
		fault.Is(err, fault.Invalid) && strings.HasPrefix(ops[0].Path, "auth/token/create/"):
		return nil, answer{outcome: refused, why: err}
	}
	return nil, answer{outcome: failed, why: fmt.Errorf("%s", fault.Detail(err))}
}

func (p *product) ask(by who, space string, verb engine.Verb, path string, in fields) answer {
	input := &conclavev1.CallRequest{}
	if in != nil {
		input.Input = in.json()
	}
	_, a := p.do(by, space, 0, core.Op{Verb: verb, Path: path, Input: input})
	return a
}

// json is ask with the answer as fields.
func (p *product) json(by who, space string, verb engine.Verb, path string, in fields) (fields, answer) {
	input := proto.Message(&conclavev1.CallRequest{Input: in.json()})
	if strings.HasSuffix(path, "/login") {
		input = &conclavev1.LoginRequest{Input: in.json()}
	}
	out, a := p.do(by, space, 0, core.Op{Verb: verb, Path: path, Input: input})
	if a.outcome != done {
		return nil, a
	}
	text, err := p.core.Encode(out)
	all := fields{}
	if err = errors.Join(err, json.Unmarshal(text, &all)); err != nil {
		return nil, answer{outcome: failed, why: err}
	}
	return all, a
}

// makes is for calls that answer a token. It says how long that lives and whose it is.
func (p *product) makes(name string, by who, space string, verb engine.Verb, path string, in fields) answer {
	out, a := p.json(by, space, verb, path, in)
	if a.outcome != done {
		return a
	}
	text := func(field string) string { s, _ := out[field].(string); return s }
	seconds, _ := out["lease_duration"].(float64)
	a.detail = (time.Duration(seconds) * time.Second).String()
	if name != "" {
		p.tokens[name] = named{space, text("client_token"), text("accessor")}
	}
	if strings.HasSuffix(path, "/login") {
		id := text("entity_id")
		if p.names[id] == "" {
			entity := fmt.Sprint("e", len(p.names)+1)
			p.names[id], p.entities[entity] = entity, named{space: space, id: id}
		}
		a.detail += " " + p.names[id]
	}
	return a
}

func (p *product) secret(s request) answer {
	op := core.Op{Verb: s.verb, Path: s.path(), Input: &conclavev1.CallRequest{}}
	metadata := &conclavev1.Metadata{}
	if s.environment != "" {
		metadata.Environment = &s.environment
	}
	switch {
	case s.verb == engine.Write && s.kind == "data":
		op.Input = &conclavev1.PutRequest{Path: s.name, Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"x":1}`)}}, Metadata: metadata}
	case s.verb == engine.Write:
		op.Input = &conclavev1.WriteMetadataRequest{Path: s.name, Metadata: metadata}
	case s.verb == engine.Patch && s.kind == "data":
		op.Input = &conclavev1.CallRequest{Input: fields{"data": fields{"x": 1}}.json()}
	case s.verb == engine.Patch:
		op.Input = &conclavev1.CallRequest{Input: fields{"custom_metadata": fields{"x": "1"}}.json()}
	}
	_, a := p.do(s.by, s.space, s.wrapped, op)
	return a
}

func (p *product) issue(s issue) answer {
	if s.revoke {
		return p.ask(who{}, "", engine.Delete, "sys/certificates/"+p.certificates[s.name].serial, nil)
	}
	in := &conclavev1.IssueCertificateRequest{
		Name: s.name, Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: p.request, TtlSeconds: uint64(s.ttl / time.Second), Policies: s.policies,
	}
	if s.operator {
		in.Role = conclavev1.Role_ROLE_OPERATOR
	}
	for _, g := range s.grants {
		in.Grants = append(in.Grants, &conclavev1.Grant{Path: g.path, Capabilities: verbs(g.can)})
	}
	out, a := p.do(who{}, "", 0, core.Op{Verb: engine.Write, Path: "sys/certificates", Input: in})
	if a.outcome != done {
		return a
	}
	issued := out.(*conclavev1.IssueCertificateResponse)
	c, err := x509.ParseCertificate(issued.Certificate)
	if err != nil {
		return answer{outcome: failed, why: err}
	}
	sum := sha256.Sum256(c.Raw)
	p.certificates[s.name] = proof{c, issued.Serial, sum[:]}
	return a
}

func (p *product) group(s writeGroup) answer {
	path := "identity/group/name/" + s.name
	if s.delete {
		return p.ask(who{}, s.space, engine.Delete, path, nil)
	}
	members := func(names []string, known map[string]named, space string) []string {
		ids := []string{}
		for _, name := range names {
			ids = append(ids, known[space+name].id)
		}
		return ids
	}
	in := fields{"policies": s.policies, "metadata": team(s.team), "member_group_ids": members(s.groups, p.groups, s.space)}
	if s.alias == "" {
		in["member_entity_ids"] = members(s.entities, p.entities, "")
	} else {
		in["type"] = "external"
	}
	out, a := p.json(who{}, s.space, engine.Write, path, in)
	if a.outcome != done {
		return a
	}
	old := p.groups[s.space+s.name]
	id, _ := out["id"].(string)
	if p.groups[s.space+s.name] = (named{id: id}); s.alias == "" || old.id == id {
		return a
	}
	return p.ask(who{}, s.space, engine.Write, "identity/group-alias", fields{"name": s.alias, "mount_accessor": p.method(s.space, "people"), "canonical_id": id})
}
