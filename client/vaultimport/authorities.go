package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
)

var pkiEngine, sshEngine = pki.Engine(), ssh.Engine()

const (
	crossSign = "Vault does not export CA keys, so cross-sign a new issuer, which existing clients then trust: " +
		"`conclave write %[1]s/intermediate/generate/internal common_name=NAME --field csr > ca.csr`, " +
		"`vault write -field=certificate %[1]s/root/sign-intermediate csr=@ca.csr format=pem_bundle ttl=TTL > ca.pem`, " +
		"`conclave write %[1]s/intermediate/set-signed certificate=@ca.pem`; the source must serve the CRL of its own certificates until they expire"
	trustBoth = "Vault does not export CA keys: run `conclave write %[1]s/config/ca generate_signing_key=true`, " +
		"and add its public key to the TrustedUserCAKeys and @cert-authority entries before you remove that of the source"
	oldAddresses = "its addresses are imported unchanged: make sure that they reach this cluster before it issues certificates, or their revocations are not found"
)

func isAuthority(m mount) bool { return m.Type == "pki" || m.Type == "ssh" }

// authority copies the roles and settings of a PKI or SSH mount.
func (i *importer) authority(ctx context.Context, mount, kind string) error {
	e, advice, issuer := &pkiEngine, crossSign, "/issuer/default"
	if kind == "ssh" {
		e, advice, issuer = &sshEngine, trustBoth, "/config/ca"
	}
	switch theirs, err := i.from.read(ctx, mount+"/"+map[string]string{"pki": "config/issuers", "ssh": "config/ca"}[kind], ""); {
	case errors.Is(err, errForbidden), err == nil && theirs != nil && !strings.Contains(string(theirs), `"default":""`):
		if ours, err := i.have(ctx, mount+issuer); err != nil && !refused(err) {
			return err
		} else if ours == nil {
			i.left(mount+issuer, advice, mount)
		}
	case err != nil && kind == "pki": // an SSH mount without a CA responds with status 400
		return err
	}
	err := i.all(ctx, mount+"/roles", atOnce, func(ctx context.Context, name string) error {
		fields, err := i.allFields(ctx, mount+"/roles/"+name)
		if err != nil || fields == nil {
			return err
		}
		if err := i.nameIssuer(ctx, mount, name, fields); err != nil {
			return err
		}
		_, err = i.copyItem(ctx, thing{kind: "roles", path: mount + "/roles/" + name, within: "roles/" + name, of: e, fields: fields})
		return err
	})
	if err != nil {
		return err
	}
	for _, within := range map[string][]string{"pki": {"config/cluster", "config/urls", "config/crl", "config/acme"}, "ssh": {"config/zeroaddress"}}[kind] {
		if err := i.authoritySettings(ctx, thing{kind: "settings", path: mount + "/" + within, within: within, of: e}); err != nil && !i.forbidden(mount+"/"+within, err) {
			return err
		}
	}
	return nil
}

// allFields keeps the values that are false or empty. Many fields of these engines default to true.
func (i *importer) allFields(ctx context.Context, path string) (fields object, err error) {
	data, err := i.from.read(ctx, path, "")
	if err == nil && data != nil {
		err = json.Unmarshal(data, &fields)
	}
	return fields, err
}

// nameIssuer replaces the ID of a role's issuer with its name, which a new issuer can have too.
func (i *importer) nameIssuer(ctx context.Context, mount, role string, fields object) error {
	var ref string
	if _ = json.Unmarshal(fields["issuer_ref"], &ref); ref == "" || ref == "default" {
		return nil
	}
	issuer, err := i.allFields(ctx, mount+"/issuer/"+ref+"/json")
	if name := issuer["issuer_name"]; len(name) > len(`""`) {
		fields["issuer_ref"] = name
		return nil
	}
	if err == nil {
		i.left(mount+"/roles/"+role, "its issuer has no name at the source, so it issues nothing until you set its issuer_ref; the other settings are imported")
	}
	return err
}

func (i *importer) authoritySettings(ctx context.Context, t thing) (err error) {
	if t.fields, err = i.allFields(ctx, t.path); err != nil || len(chosenOf(maps.Clone(t.fields))) == 0 {
		return err
	}
	switch t.within {
	case "config/acme":
		if string(t.fields["enabled"]) == "true" {
			i.left(t.path, "ACME accounts and their keys cannot be read: enable ACME here, and register the clients again")
		}
		return nil
	case "config/crl": // the other fields are about when to build a list, and it is always current here
		maps.DeleteFunc(t.fields, func(name string, _ json.RawMessage) bool {
			return !slices.Contains([]string{"expiry", "disable", "ocsp_expiry", "ocsp_disable"}, name)
		})
	}
	copied, err := i.copyItem(ctx, t)
	if copied && (t.within == "config/urls" || t.within == "config/cluster") {
		i.left(t.path, oldAddresses)
	}
	return err
}

// copyItem is adopt for engines that return their defaults. It compares both sides as the engine
// would store them.
func (i *importer) copyItem(ctx context.Context, t thing) (copied bool, err error) {
	t.route, _ = routeAt(t.of, t.within)
	if t.route == nil {
		i.left(t.path, "Conclave has no matching endpoint")
		return false, nil
	}
	dropUnset(t.route, t.fields)
	known, ok := i.known(t)
	if !ok {
		return false, nil
	}
	theirs, err := asStored(ctx, t, known)
	if err != nil {
		i.rejected(t.path, err)
		return false, nil
	}
	var found object
	exists, ok, err := i.find(ctx, t.path, &found)
	if err != nil || !ok {
		return false, err
	}
	unset, _ := asStored(ctx, t, nil)
	ours := unset
	if exists {
		dropUnset(t.route, found)
		ours, _ = asStored(ctx, t, found)
	}
	switch {
	case proto.Equal(theirs, unset):
	case proto.Equal(theirs, ours):
		i.present(t.kind, 1)
	case exists && (unset == nil || !proto.Equal(ours, unset)):
		i.left(t.path, differs)
	default:
		return i.make(ctx, t.kind, t.path, encode(known))
	}
	return false, nil
}

// dropUnset removes the fields that are null, and the empty ones that a route does not accept.
func dropUnset(r *engine.Route, fields object) {
	maps.DeleteFunc(fields, func(name string, value json.RawMessage) bool {
		_, ignored, err := r.Known(encode(object{name: value}))
		return string(value) == "null" || (err != nil || len(ignored) > 0) && len(chosenOf(object{name: value})) == 0
	})
}

// asStored writes fields to an empty mount, unless they are nil, and reads them back.
func asStored(ctx context.Context, t thing, fields object) (proto.Message, error) {
	tx := memory{records: map[string]*engine.Record{}}
	var out proto.Message
	for _, verb := range []engine.Verb{engine.Write, engine.Read} {
		i := slices.IndexFunc(t.of.Routes, func(r engine.Route) bool { _, ok := r.Match(t.within); return ok && r.Verb == verb })
		if i < 0 || verb == engine.Write && fields == nil {
			continue
		}
		r := &t.of.Routes[i]
		in, err := r.Input(), error(nil)
		if verb == engine.Write {
			in, err = r.Decode(encode(fields))
		}
		if rest, _ := r.Match(t.within); err == nil {
			out, err = r.Handle(ctx, &engine.Call{Path: rest, Route: r, Now: time.Now(), Tx: tx}, in)
		}
		if err != nil {
			return nil, err
		}
	}
	return plain(out), nil
}

// memory is a mount that keeps what is written to it.
type memory struct {
	empty
	records map[string]*engine.Record
}

func (m memory) Put(path string, r *engine.Record) { m.records[path] = r }

func (m memory) Get(path string) (*engine.Record, bool, error) {
	r, ok := m.records[path]
	return r, ok, nil
}
