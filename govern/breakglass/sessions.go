package breakglass

import (
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// Another system can exchange the identity token of a role for a session of any length, so such a
// role is a residual target without an end time.

func isSession(t *target) bool { return strings.HasPrefix(t.Record, idtoken.IssuePath) }

func endsCallers(s *cutoff.Scope, actions []string) bool {
	has := func(action string) bool { return slices.Contains(actions, action) }
	return (s.NamesCallers() || s.Whole()) && (has(order.Revoke) || has(order.Disable) || has(order.Quarantine))
}

// hasTokenRoles spares other clusters the wait for their nodes' latest reads.
func (s *Store) hasTokenRoles() (found bool) {
	err := domain.Read(s.Host, func(root *state.View) error {
		for v := range root.Namespaces() {
			found = found || idtoken.InUse(v)
		}
		return nil
	})
	return found || err != nil
}

// findSessions adds the roles whose tokens a selected caller has obtained. A permission suffices
// only if readers were dropped, or each order against an administrator would have every role.
func (f *search) findSessions(in *space) error {
	const used = readers.Prefix + idtoken.RolesPrefix
	if !endsCallers(f.scope, f.actions) || !f.scope.Covers(in.View) && !f.scope.NamesCallers() || !in.Reaches(idtoken.RolesPrefix, 1) && !in.Reaches(used, 1) {
		return nil
	}
	may := newReadable(f.rights, in, f.now)
	for record := range in.Scan(used, "") {
		h, err := f.Readers.History(in.View, record[len(readers.Prefix):])
		at, dropped := idtoken.IssuePath+path.Base(record), !h.ForgottenLast.IsZero()
		hit := f.scope.Whole() && len(h.Readers) > 0 ||
			dropped && slices.ContainsFunc(may.in(path.Dir(at)), func(x right) bool { return x.acl.Capabilities(x.from+at, f.now)&policy.Update != 0 })
		for i := 0; i < len(h.Readers) && !hit && err == nil; i++ {
			hit, err = f.isReader(h.Readers[i])
		}
		switch {
		case err != nil:
			return err
		case hit:
			f.add(in, kindUnexpired, at, at, "sessions").Shown.Detail = idtoken.Residual(path.Base(record))
		case dropped:
			f.omit(whyReaders, in, kindReaders, at, droppedReaders(h))
		}
	}
	return f.findGaps(in)
}
