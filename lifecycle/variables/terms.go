package variables

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/span"
)

// explainRoles says what the roles of written references mean for the service. The caller was
// authorized to use them.
func (r *request) explainRoles(p *change, written []*conclavev1.Reference) error {
	seen := map[reference.Place]bool{}
	for name, part := range reference.Others(written) {
		if place := reference.PlaceOf(part); place.Issued() && !seen[place] {
			role, err := r.explainRole(place)
			if seen[place], p.Roles = true, append(p.Roles, role); err != nil {
				return naming(name, part, err)
			}
		}
	}
	const key, token = "AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE"
	named := namesIn(p.VariableChanges)
	has := func(name string) bool {
		return slices.Contains(p.Added, name) || p.before[name].isSet() && !slices.Contains(p.Removed, name)
	}
	if has(key) && has(token) && (slices.Contains(named, key) || slices.Contains(named, token)) {
		r.notes = append(r.notes, "AWS SDKs prefer "+key+" to "+token+"; unset the key, and delete it at AWS")
	}
	if len(seen) == 0 {
		return nil
	}
	if x := r.tx.View.Index(readers.CacheSettingsPrefix + p.app); x != nil && x.Version != 0 {
		last := p.Roles[len(p.Roles)-1]
		last.Terms = append(last.Terms, "The service's cache has no credentials from roles, so its programs cannot start during an outage.")
	}
	return r.noteReplaced(p, written)
}

// noteReplaced warns of stored credentials that roles replace, because nothing revokes them.
func (r *request) noteReplaced(p *change, written []*conclavev1.Reference) error {
	q := r.Variables.Exempt(r.tx.View.Begin(false), r.call.Now, guard.Bookkeeping)
	before, _ := q.Receives(p.app) // there are none before the first write
	for _, v := range before {
		if v.Issued() || len(v.Credentials()) == 0 || !slices.ContainsFunc(written, func(x *conclavev1.Reference) bool { return x.Name == v.Name && reference.Roles(x) != nil }) {
			continue
		}
		note := "this does not revoke the previous credential in " + v.Name + "; disable it when nothing uses it"
		if mark, err := q.Leaked(v); err != nil {
			return err
		} else if mark != nil {
			note = "the previous credential in " + v.Name + " has leaked, and this does not revoke it; disable it now"
		}
		r.notes = append(r.notes, note)
	}
	return nil
}

var setsRole = lazyregexp.New(`(?i)\bSET\s+"?ROLE\b`)

func (r *request) explainRole(p reference.Place) (*conclavev1.IssuingRole, error) {
	definition, err := r.query().Definition(p)
	if err != nil {
		return nil, err
	}
	m, _ := r.Mounts.Of(r.tx.View, p.Mount)
	call, out := r.callTo(m, path.Base(p.Path)), &conclavev1.IssuingRole{Path: p.String()}
	usual, most := call.Options.TTLs()
	leased := func(what string, ttl, maxTTL uint64, renewable bool) {
		most = min(cmp.Or(time.Duration(maxTTL)*time.Second, most), most)
		if usual = min(cmp.Or(time.Duration(ttl)*time.Second, usual), most); !renewable {
			most = usual
		}
		out.Terms = []string{
			fmt.Sprintf("Each program gets its own %s from %s.", what, p),
			fmt.Sprintf("It must restart for a new one within %s, and loses it in an outage of Conclave within %s.", span.String(most), span.String(usual)),
		}
	}
	switch role := definition.(type) {
	case *conclavev1.DatabaseRole:
		leased("database account", role.DefaultTtl, role.MaxTtl, role.CredentialType != "client_certificate")
		if usual < 24*time.Hour && stage(r.call.Param("environment")) == stage("prod") {
			out.Terms = append(out.Terms, "For production, ask an operator for a default_ttl of 24h.")
		}
		stored, _ := r.fetch(p.Mount+"/config/"+role.DbName, nil) // only the warning needs it
		connection, _ := stored.(*conclavev1.DatabaseConfig)
		if strings.HasPrefix(connection.GetPluginName(), "postgres") && role.ReassignOwnedTo == "" && !slices.ContainsFunc(role.CreationStatements, setsRole.MatchString) {
			out.Terms = append(out.Terms, "A temporary account will own the tables that a migration creates. Ask an operator to add SET ROLE or reassign_owned_to to the role.")
		}
	case *conclavev1.AWSEngineRole:
		if role.CredentialType == "assumed_role" {
			leased("AWS session", cmp.Or(role.DefaultStsTtl, 3600), role.MaxStsTtl, false)
			out.Terms = append(out.Terms, "An identity token in AWS_WEB_IDENTITY_TOKEN_FILE needs no restarts.")
			break
		}
		stored, _ := r.fetch(p.Mount+"/config/lease", nil) // without it, the TTLs of the mount apply
		lease, _ := stored.(*conclavev1.AWSEngineLease)
		ttl, _ := span.Seconds(lease.GetLease())
		maxTTL, _ := span.Seconds(lease.GetLeaseMax())
		leased("IAM user", uint64(ttl), uint64(maxTTL), true)
	case *conclavev1.PKIRole:
		t, _ := r.Mounts.Resolve(r.tx.View, engine.Write, p.APIPath(), func(*engine.Route) bool { return true })
		call.Route = t.Route
		body, _ := json.Marshal(p.Input()) // strings always encode
		if p.Input()["common_name"] == "" && role.GetRequireCn() {
			return nil, invalid("the role requires a name; write '%s?common_name=NAME'", p)
		}
		ttl, err := m.Engine.Credentials.Issued.Lifetime(call, body)
		out.Terms = []string{
			fmt.Sprintf("Each program gets its own certificate from %s.", p),
			fmt.Sprintf("It is replaced after two thirds of its life, and expires in an outage of Conclave within %s.", span.String(ttl)),
		}
		return out, err
	case *conclavev1.IdentityTokenRole:
		trust, err := idtoken.TrustOf(r.tx.View, call.Path)
		out.Issuer, out.Subject, out.Audience = trust.Issuer, trust.Subject, trust.Audience
		out.Terms = []string{fmt.Sprintf("Each program gets a token file that is replaced without a restart. The token expires in an outage of Conclave within %s.", span.String(trust.TTL))}
		r.notes = append(r.notes, trust.Warnings...)
		return out, err
	}
	return out, nil
}
