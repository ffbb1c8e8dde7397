//go:build accept && linux

package breakglass

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

type linkKind string

const (
	userLink        linkKind = "user"
	roleLink        linkKind = "role"
	secretIDLink    linkKind = "SecretID"
	certificateLink linkKind = "certificate"
	pkiLink         linkKind = "PKI certificate"
	tokenLink       linkKind = "token"
	batchLink       linkKind = "batch token"
	leaseLink       linkKind = "lease"
)

// link is what the model knows of a credential. It never asks the cluster where one came from.
type link struct {
	kind linkKind
	// name is the test's, and id the one that revokes it.
	name, id string
	// It must end with its parent. It outlasts its creator, unless an order selects that.
	parent, creator *link
	policies        []string
	secret          string
	// nodes has a connection to each node, with the certificate that it needs.
	nodes []*client.Client
	// isBound says that it works only with a PKI certificate.
	isBound bool
	// reads are the secrets that it could read when it was new.
	reads []string
}

func (l *link) String() string {
	switch {
	case l.parent != nil && l.creator != nil:
		return fmt.Sprintf("%s %s of %s, created by %s", l.kind, l.name, l.parent.name, l.creator)
	case l.parent != nil:
		return fmt.Sprintf("%s %s of %s", l.kind, l.name, l.parent)
	case l.creator != nil:
		return fmt.Sprintf("%s %s created by %s", l.kind, l.name, l.creator)
	}
	return fmt.Sprintf("%s %s", l.kind, l.name)
}

func (l *link) endsWith(other *link) bool {
	return l != nil && (l == other || l.parent.endsWith(other))
}

func (l *link) derivesFrom(other *link) bool {
	return l != nil && (l == other || l.parent.derivesFrom(other) || l.creator.derivesFrom(other))
}

func (l *link) is(kinds ...linkKind) bool { return slices.Contains(kinds, l.kind) }

func (l *link) canCall() bool { return l.is(tokenLink, batchLink, certificateLink) }

// The policies "a" and "b" allow the secrets with their names, and "fence" denies "a".
const (
	teamSecret  = "web/shop/prod/key"
	makerPolicy = `
		path "auth/token/create*" { capabilities = ["update"] }
		path "auth/userpass/users/*" { capabilities = ["create", "update"] }
		path "auth/approle/role/+/secret-id" { capabilities = ["update"] }
		path "sys/certificates" { capabilities = ["create", "update", "sudo"] }
		path "sys/capabilities-self" { capabilities = ["update"] }
		path "ssh/creds/*" { capabilities = ["update"] }`
)

var chainSecrets = []string{"a", "b", teamSecret}

func (s *site) prepareChains() {
	for path, kind := range map[string]string{"auth/userpass": "userpass", "auth/approle": "approle", "auth/cert": "cert", "mounts/pki": "pki", "mounts/ssh": "ssh"} {
		s.call("write", "sys/"+path, fields{"type": kind})
	}
	for name, text := range map[string]string{
		"maker": makerPolicy,
		"a":     `path "secret/data/a" { capabilities = ["read"] }`,
		"b":     `path "secret/data/b" { capabilities = ["read"] }`,
		"fence": `path "secret/data/a" { capabilities = ["deny"] }`,
	} {
		s.call("write", "sys/policies/acl/"+name, fields{"policy": text})
	}
	s.call("write", "sys/teams/web", fields{"environments": []string{"prod"}})
	for _, path := range chainSecrets {
		s.call("write", "secret/data/"+path, fields{"data": fields{"k": "v"}})
	}
	s.call("write", "ssh/roles/r", fields{"key_type": "otp", "default_user": "ada", "cidr_list": "127.0.0.0/8"})
	root := s.call("write", "pki/root/generate/internal", fields{"common_name": "Chains", "key_type": "ec"})
	s.call("write", "pki/roles/r", fields{"allow_any_name": true, "key_type": "ec", "ttl": "1h"})
	s.call("write", "auth/cert/certs/r", fields{"certificate": root["certificate"], "token_policies": []string{"maker", "a", "b"}})
}

// chains are the credentials of one round.
type chains struct {
	*site
	random *rand.Rand
	prefix string
	links  []*link
	// selected is the subject of the order, or nil. It admits no login.
	selected *link
	// These have a connection to each node.
	anonymous, operators []*client.Client
}

func (c *chains) connectAll(as client.Config) (nodes []*client.Client) {
	for _, n := range c.Nodes {
		nodes = append(nodes, c.connect(as, n))
	}
	return nodes
}

func pick[T any](c *chains, from []T) T { return from[c.random.IntN(len(from))] }

func (c *chains) where(matches func(*link) bool) []*link {
	return slices.DeleteFunc(slices.Clone(c.links), func(l *link) bool { return !matches(l) })
}

func (c *chains) ofKind(kinds ...linkKind) []*link {
	return c.where(func(l *link) bool { return l.is(kinds...) })
}

func (c *chains) as(l *link) context.Context {
	if !l.is(tokenLink, batchLink) {
		return c.Context()
	}
	return metadata.AppendToOutgoingContext(c.Context(), "authorization", "Bearer "+l.secret)
}

// write sends a request to any node. A nil caller is the operator.
func (c *chains) write(by *link, path string, input fields) (out fields, lease string) {
	c.Helper()
	ctx, node := c.Context(), c.operator
	if by != nil {
		ctx, node = c.as(by), pick(c, by.nodes)
	}
	text, err := json.Marshal(input)
	c.ok(err)
	r, err := node.Generic().Call(ctx, &conclavev1.CallRequest{Verb: "write", Path: path, Input: text})
	if err != nil {
		c.Fatalf("%s as %v: %v", path, by, err)
	}
	if len(r.Output) > 0 {
		c.ok(json.Unmarshal(r.Output, &out))
	}
	return out, r.GetLease().GetId()
}

func (c *chains) newLink(kind linkKind, parent, creator *link) *link {
	l := &link{kind: kind, name: fmt.Sprint(c.prefix, len(c.links)), parent: parent, creator: creator, nodes: c.anonymous}
	c.links = append(c.links, l)
	return l
}

func (c *chains) somePolicies() []string {
	return slices.Clone(pick(c, [][]string{{"maker", "a", "b"}, {"maker", "a", "b"}, {"maker", "a", "b", "fence"}}))
}

// readable returns the secrets that a credential can read on one node.
func (c *chains) readable(l *link, node *client.Client) (paths []string) {
	for _, path := range chainSecrets {
		if _, err := node.Call(c.as(l), "read", "secret/data/"+path, nil); err == nil {
			paths = append(paths, path)
		} else if !isRefusal(err) {
			c.Fatalf("%s: %v", l, err)
		}
	}
	return paths
}

// noteAccess fails unless a new credential has the access of its policies.
func (c *chains) noteAccess(l *link) *link {
	l.reads = c.readable(l, pick(c, l.nodes))
	for _, name := range []string{"a", "b"} {
		isFenced := name == "a" && slices.Contains(l.policies, "fence")
		if slices.Contains(l.reads, name) != (slices.Contains(l.policies, name) && !isFenced) {
			c.Fatalf("%s has the policies %q, and reads %q", l, l.policies, l.reads)
		}
	}
	return l
}

func (c *chains) addUser(by *link) *link {
	l := c.newLink(userLink, nil, by)
	l.id = "auth/userpass/users/" + l.name
	c.writeUser(l)
	return l
}

func (c *chains) writeUser(l *link) {
	l.secret, l.policies = cryptorand.Text(), c.somePolicies()
	c.write(l.creator, l.id, fields{"password": l.secret, "token_policies": l.policies})
}

func (c *chains) addRole() *link {
	l := c.newLink(roleLink, nil, nil)
	l.id, l.policies = "auth/approle/role/"+l.name, c.somePolicies()
	c.write(nil, l.id, fields{"role_id": l.name, "token_policies": l.policies, "token_type": pick(c, []string{"service", "service", "batch"})})
	return l
}

func (c *chains) addSecretID(role, by *link) *link {
	l := c.newLink(secretIDLink, role, by)
	out, _ := c.write(by, role.id+"/secret-id", fields{})
	l.id, l.secret = out["secret_id_accessor"].(string), out["secret_id"].(string)
	return l
}

func (c *chains) addCertificate(by *link) *link {
	l, issuer := c.newLink(certificateLink, nil, by), c.operator
	ctx := c.Context()
	if by != nil {
		ctx, issuer = c.as(by), pick(c, by.nodes)
	}
	l.policies = c.somePolicies()
	as, serial := c.certifyAs(ctx, issuer, l.name, l.policies...)
	l.id, l.nodes = serial, c.connectAll(as)
	return c.noteAccess(l)
}

func (c *chains) addPKICertificate() *link {
	l := c.newLink(pkiLink, nil, nil)
	out, _ := c.write(nil, "pki/issue/r", fields{"common_name": l.name})
	l.id, l.policies = out["serial_number"].(string), []string{"maker", "a", "b"}
	l.nodes = c.connectAll(client.Config{Certificate: client.PEM(out["certificate"].(string)), Key: client.PEM(out["private_key"].(string))})
	return l
}

// tryLogin logs in with a user, a SecretID or a PKI certificate.
func (c *chains) tryLogin(with *link, node *client.Client) (*conclavev1.LoginResponse, error) {
	path, input := "auth/cert/login", fields{}
	switch with.kind {
	case userLink:
		path, input = "auth/userpass/login/"+with.name, fields{"password": with.secret}
	case secretIDLink:
		path, input = "auth/approle/login", fields{"role_id": with.parent.name, "secret_id": with.secret}
	}
	text, err := json.Marshal(input)
	c.ok(err)
	return node.Auth().Login(c.Context(), &conclavev1.LoginRequest{Path: path, Input: text})
}

func (c *chains) addLogin(with *link) *link {
	out, err := c.tryLogin(with, pick(c, with.nodes))
	c.ok(err)
	l := c.newLink(tokenLink, with, nil)
	if with.is(secretIDLink) { // the token outlasts it
		l.parent, l.creator = with.parent, with
	}
	l.policies, l.nodes, l.isBound = l.parent.policies, with.nodes, with.is(pkiLink)
	return c.finishToken(l, out)
}

// addToken creates a child, or an orphan. A nil caller is the operator.
func (c *chains) addToken(by *link, isOrphan, isBatch bool) *link {
	l, path, input := c.newLink(tokenLink, by, nil), "auth/token/create", fields{}
	if isOrphan {
		l.parent, l.creator, path = nil, by, "auth/token/create-orphan"
	}
	switch {
	case by == nil:
		l.policies = c.somePolicies()
		input["policies"] = l.policies
	case c.random.IntN(3) == 0:
		l.policies = slices.DeleteFunc(slices.Clone(by.policies), func(name string) bool { return name == "b" })
		input["policies"] = l.policies
	default:
		l.policies = by.policies
	}
	if by != nil && by.isBound {
		l.nodes, l.isBound = by.nodes, true
	}
	if isBatch {
		input["type"] = "batch"
	}
	out, _ := c.write(by, path, input)
	made := &conclavev1.LoginResponse{Token: out["client_token"].(string)}
	made.Accessor, _ = out["accessor"].(string)
	return c.finishToken(l, made)
}

func (c *chains) finishToken(l *link, made *conclavev1.LoginResponse) *link {
	l.id, l.secret = made.Accessor, made.Token
	if l.id == "" {
		l.kind = batchLink
	}
	return c.noteAccess(l)
}

func (c *chains) addLease(by *link) {
	l := c.newLink(leaseLink, by, nil)
	out, id := c.write(by, "ssh/creds/r", fields{"ip": "127.0.0.1"})
	l.id, l.secret = id, out["key"].(string)
}

// maxUsers bounds the time that password hashes take.
const maxUsers = 2

// extend lets a credential obtain another.
func (c *chains) extend(l *link) {
	switch n := c.random.IntN(10); {
	case l.is(roleLink):
		c.addLogin(c.addSecretID(l, nil))
	case !l.canCall():
		c.addLogin(l)
	case n == 0 && len(c.ofKind(userLink)) < maxUsers:
		c.addLogin(c.addUser(l))
	case n == 1:
		roles := c.where(func(role *link) bool { return role.is(roleLink) && role != c.selected })
		c.addLogin(c.addSecretID(pick(c, roles), l))
	case n == 2:
		c.addCertificate(l)
	case n < 5 || l.is(batchLink):
		c.addLease(l)
	default:
		c.addToken(l, n < 8 && !l.isBound, c.random.IntN(3) == 0)
	}
}

// grow extends the chains, mostly with links that derive from one, unless that is nil.
func (c *chains) grow(steps int, from *link) {
	for range steps {
		anywhere := from == nil || c.random.IntN(4) == 0
		c.extend(pick(c, c.where(func(l *link) bool {
			return !l.is(leaseLink, userLink) && (anywhere || l.derivesFrom(from))
		})))
	}
}

// works reports whether any node accepts a credential, and fails if the nodes differ.
func (c *chains) works(l *link) bool {
	nodes, accepted := l.nodes, 0
	if l.is(userLink) {
		nodes = []*client.Client{pick(c, nodes)}
	}
	for i, node := range nodes {
		if err := c.try(l, node, c.operators[i]); err == nil {
			accepted++
		} else if !isRefusal(err) && !errors.Is(err, client.ErrNotFound) {
			c.Fatalf("%s: %v", l, err)
		}
	}
	if accepted != 0 && accepted != len(nodes) {
		c.Errorf("%d of %d nodes accept %s", accepted, len(nodes), l)
	}
	return accepted > 0
}

func (c *chains) try(l *link, node, operator *client.Client) (err error) {
	switch {
	case l.is(leaseLink):
		_, err = operator.Call(c.Context(), "write", "sys/leases/lookup", fields{"lease_id": l.id})
	case l.canCall():
		_, err = node.Call(c.as(l), "write", "sys/capabilities-self", fields{"path": "secret/data/a"})
	default:
		var made *conclavev1.LoginResponse
		if made, err = c.tryLogin(l, node); made.GetAccessor() != "" { // an order would list it
			c.call("write", "auth/token/revoke-accessor", fields{"accessor": made.Accessor})
		}
	}
	return err
}
