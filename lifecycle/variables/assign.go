package variables

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// assign applies the values that a request sets.
func (r *request) assign(c config, before, after set, in *conclavev1.ChangeVariablesRequest) (err error) {
	r.assigned = nil
	for _, v := range in.Set {
		expanded, err := r.expand(v, before[v.Name])
		if r.assigned = append(r.assigned, expanded...); err != nil {
			return err
		}
	}
	if err := check(&conclavev1.ChangeVariablesRequest{Set: r.assigned, Unset: in.Unset, Promote: in.Promote, From: in.From, Include: in.Include}); err != nil {
		return err
	}
	var received []reference.Variable
	if in.KeepReferences && len(before.includes()) > 0 {
		received, _ = r.query().Receives(c.app) // a caller who cannot read them compares nothing
	}
	included := map[string]reference.Variable{}
	for _, v := range received {
		if v.Set != "" && v.Err == nil {
			included[v.Name] = v
		}
	}
	var skipped []string
	for _, v := range r.assigned {
		old, next := before[v.Name], value{literal: quote(v.Value)}
		shared, isIncluded := included[v.Name]
		scheduled, err := r.scheduledSource(shared)
		switch {
		case err != nil:
			return err
		case v.MustBeNew && old.isSet() && v.Renames == nil:
			return errExists(c, v.Name)
		case in.KeepReferences && old.reference != nil:
			skipped = append(skipped, v.Name+", which is a reference; '"+c.scope().Command("env set %s", v.Name)+"' replaces it")
			continue
		case in.KeepReferences && old.file:
			skipped = append(skipped, v.Name+", which is a file; '"+c.scope().Command("env set %s", v.Name)+"' replaces its contents")
			continue
		case scheduled != nil:
			skipped = append(skipped, v.Name+", which "+shared.Set+" rotates; '"+c.scope().Command("env set %s", v.Name)+"' overrides it")
			continue
		case isIncluded && shared.Value == v.Value: // no value is lost
			r.notes = append(r.notes, "skipped "+v.Name+", which has this value in a shared set; '"+c.scope().Command("env set %s", v.Name)+"' overrides it")
			continue
		case v.KeepValue && !old.isSet():
			return fault.New(fault.NotFound, "%s has no variable %s; see '%s'", c, v.Name, c.scope().Command("env list"))
		case v.KeepValue:
			next = old
		case v.Reference:
			if next, err = r.newReference(c, v); err != nil {
				return err
			}
			next.reference = reference.KeepReplaced(old.reference, next.reference)
		}
		switch next.file = *cmp.Or(v.File, &old.file); {
		case !next.file && next.comesFrom(reference.Token):
			return invalid("%s has an identity token, and each new token would restart the program; make it a file with --file", v.Name)
		case next.file && v.File == nil && !v.KeepValue:
			r.notes = append(r.notes, v.Name+" stays a file, and the value is its contents; --file=false makes it an ordinary variable")
		}
		after[v.Name] = next
	}
	if skipped != nil && in.RejectSkips {
		return fault.New(fault.Precondition, "nothing was imported, because an import skips these values; remove them from the file, or add --allow-incomplete:\n%s", strings.Join(skipped, "\n"))
	}
	for _, text := range skipped {
		r.notes = append(r.notes, "skipped "+text)
	}
	return nil
}

// shapes has the variables that a role sets: the suffix of each name, and its field.
var shapes = map[string][][2]string{
	reference.AWS:         {{"_ACCESS_KEY_ID", "access_key"}, {"_SECRET_ACCESS_KEY", "secret_key"}, {"_SESSION_TOKEN", "session_token"}},
	reference.Certificate: {{"_CA_FILE", "ca_chain"}, {"_CERT_FILE", "certificate"}, {"_KEY_FILE", "private_key"}},
	reference.Token:       {{"", "token"}},
}

// expand returns the ordinary references that From stands for.
func (r *request) expand(v *conclavev1.VariableValue, old value) (all []*conclavev1.VariableValue, err error) {
	if v.KeepValue && (v.Value != "" || v.From != "" || v.Reference) {
		return nil, invalid("%s cannot both keep its value and get a new one", v.Name)
	}
	if v.From == "" {
		return append(all, v), nil
	}
	kind, file := "", v.File
	m, rest := r.Mounts.Of(r.tx.View, v.From)
	if m != nil && !strings.ContainsAny(v.From, "#|${}") {
		kind = reference.KindAt(m.Engine.Type, rest)
	}
	switch {
	case kind == "":
		return nil, invalid("%s can come from database/creds/ROLE, aws/creds/ROLE, pki/issue/ROLE?common_name=NAME or identity/oidc/issue/ROLE, "+
			"where the first part is an existing mount; use --ref for a stored secret or a single field, and for another environment, see 'conclave env promote --help'", v.Name)
	case kind == reference.Database:
		text, err := withAccount(v, old)
		text = r.withAuthSource(text, reference.Place{Mount: strings.TrimSuffix(v.From, "/"+rest), Path: rest, Kind: kind})
		return append(all, &conclavev1.VariableValue{Name: v.Name, Value: text, Reference: true, MustBeNew: v.MustBeNew, File: file}), err
	case v.Value != "":
		return nil, invalid("the role issues all of %s; omit its value", v.Name)
	case kind != reference.AWS:
		file = cmp.Or(file, new(true))
	}
	prefix := v.Name
	if i := slices.IndexFunc(shapes[kind], func(s [2]string) bool { return strings.HasSuffix(prefix, s[0]) }); i >= 0 {
		prefix = strings.TrimSuffix(prefix, shapes[kind][i][0])
	}
	for _, s := range shapes[kind] {
		all = append(all, &conclavev1.VariableValue{Name: prefix + s[0], Value: "${" + v.From + "#" + s[1] + "}", Reference: true, MustBeNew: v.MustBeNew, File: file})
	}
	return all, nil
}

var (
	// databaseURL captures what precedes and follows the login. It rejects a URL in which the end
	// of the login is ambiguous, because a part of the password would remain.
	databaseURL = lazyregexp.New(`^([a-zA-Z][\w+.-]*://)(?:(?:\$\{[^}]*\}|[^/?\s])*@)?([^@\s]+)$`)
	// loginParameter would take precedence over the issued account.
	loginParameter = lazyregexp.New(`(?i)[?&;](user|username|password)=`)
)

// withAccount returns the text of the given or existing URL, with the role's account as its login.
func withAccount(v *conclavev1.VariableValue, old value) (string, error) {
	text := strings.ReplaceAll(cmp.Or(v.Value, string(old.text())), "${", "$${")
	if v.Value == "" && old.withheld { // the reviewer's plan has the real one
		text = "SCHEME://PRESENT-ADDRESS"
	} else if v.Value == "" && old.reference != nil {
		text = reference.Text(old.reference)
	} else if v.Value != "" && v.Reference {
		text = v.Value
	}
	m := databaseURL.FindSubmatch([]byte(text))
	if m == nil || loginParameter.Match(m[2]) {
		return "", invalid("%s has no URL that can take the account; specify one without a login, as in %[1]s=postgres://HOST/DATABASE, "+
			"or write another format with --ref, ${%s#username} and ${%[2]s#password}", v.Name, v.From)
	}
	return string(m[1]) + "${" + v.From + "#username|url}:${" + v.From + "#password|url}@" + string(m[2]), nil
}
