package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	usualListed = 20
	// maxListed keeps a plan within what clients take. The targets of an order come in pages.
	maxListed = 25_000
)

func (s *Store) plan(ctx context.Context, call *engine.Call, in *conclavev1.PlanRequest) (*conclavev1.Plan, error) {
	root := state.Whole(call.Tx).View
	if in.Limit > maxListed {
		return nil, invalid("a plan lists at most %d targets of each kind; propose the order to see all", maxListed)
	}
	selector, err := s.Findings.ExpandSelector(ctx, root, call.Now, in.Selector)
	if err != nil {
		return nil, err
	}
	scope, err := s.resolveFor(call, root, selector)
	if err != nil {
		return nil, err
	}
	actions := in.Actions
	if len(actions) == 0 {
		if actions = usualActions; scope.Node != "" {
			actions = []string{order.Revoke, order.Rotate}
		}
	}
	if err := checkActions(cutoff.NewScope(scope), actions); err != nil {
		return nil, err
	}
	limit := int(cmp.Or(in.Limit, usualListed))
	q, err := engine.Ask(ctx, call, "readers", func(ctx context.Context) (inquiry, error) {
		q := s.inquire(ctx, scope, actions, limit)
		q.unstored = s.searchUnstored(ctx, scope, actions)
		return q, nil
	})
	if err != nil {
		return nil, err
	}
	f, err := s.search(ctx, root, q)
	if err != nil {
		return nil, err
	}
	required, err := f.required(ctx)
	if err != nil {
		return nil, err
	}
	f.findRelated(ctx, f.comparedFor(access.CallerOf(ctx)))
	out := &conclavev1.Plan{Required: required, Leases: map[string]uint32{}, Warnings: f.cautions(), Exclusions: f.exclusions()}
	f.targets = append(f.targets, f.createdTargets...)
	listed := map[string]int{}
	for _, t := range f.targets {
		if isSecret(t) && t.Shown.Detail != "" {
			t.Shown.Status = order.Manual
		}
		if t.Shown.Kind == kindUnstored || t.Shown.Kind == kindUnexpired || t.Shown.Kind == kindCache {
			t.Shown.Status = order.Residual
		}
		if listed[t.Shown.Kind]++; listed[t.Shown.Kind] <= limit {
			out.Targets = append(out.Targets, t.Shown)
		}
		if t.Shown.Kind == kindLease {
			out.Leases[path.Join(t.Shown.Namespace, path.Dir(t.Shown.Id))]++
		}
	}
	out.Counts = countsOf(f.targets)
	if err := cmp.Or(f.listPolicies(out), f.listReaders(out), f.listRecipients(out)); err != nil {
		return nil, err
	}
	out.Consequences, out.Readers = f.consequences(out), out.Readers[:min(len(out.Readers), limit)]
	out.StoppedReaders = out.StoppedReaders[:min(len(out.StoppedReaders), limit)]
	if err := f.checkApprovers(f.table, root, call.Now, actions, out.Required); err != nil {
		out.Obstacle = fault.From(err).Msg
	}
	return out, nil
}

// cautions are what responders may wrongly expect of the order.
func (f *search) cautions() []string {
	all := slices.Concat(f.surprises(), f.unmatched(), access.Sorted(f.cacheWarnings))
	caution := func(holds bool, text string) {
		if holds {
			all = append(all, text)
		}
	}
	logsIn := f.scope.Whole() || f.hasLogins || f.scope.NamesCallers() && f.scope.Token == "" && f.scope.Certificate == ""
	caution(len(f.targets) == 0 && !f.has(order.Lock, order.ReadOnly, order.Seal), "Nothing matches now. Check the selector and the actions.")
	caution(logsIn && !f.has(order.Disable, order.Quarantine, order.Lock) && f.has(order.Revoke, order.Rotate),
		"Callers that still have a password or a platform token can log in again and read new values. Add the disable action to prevent this.")
	secretsOnly := f.scope.NamesSecrets() && !f.scope.NamesCallers() && f.has(order.Revoke)
	issued := slices.ContainsFunc(f.targets, func(t *target) bool { return t.Shown.Kind == kindIssued || t.Shown.Kind == kindIssuer })
	caution(secretsOnly && issued, "The selector names no callers, so their tokens stay valid and can request new certificates.")
	caution(len(f.renewing) > 0, "ACME accounts that hold selected certificates stay valid, and can order new ones. If a host is compromised, write status=revoked to its account: "+
		shortList(slices.Sorted(maps.Keys(f.renewing)))+".")
	caution(secretsOnly && !issued,
		"The selector matches only secrets, so no token or certificate is revoked.")
	caution(len(f.scope.Issuers) > 0, "The term issuer selects the issuer's certificates. If its key has leaked, select the issuer itself with path=MOUNT/issuer/NAME.")
	caution(f.has(order.Disable, order.Quarantine) && !f.scope.NamesCallers() && (len(f.scope.Issuers) > 0 || f.scope.Serial != "" || f.scope.Name != ""),
		"The terms issuer, serial and name do not block new certificates. To block them, select the role or the caller.")
	caution(f.has(order.Rotate) && (f.scope.Read != "" || f.scope.Network != "" || f.scope.NamesCallers() && len(f.rights) == 0),
		"The permissions of expired or unstored credentials, such as batch tokens, are unknown. To cover them, select their role or the secrets.")
	caution(f.root.AwaitsCutOver(), "An import from Vault awaits its cut-over, and the order does not reach Vault. Revoke and rotate imported credentials there too.")
	caution(len(f.createdTargets) > 0, fmt.Sprintf("The order does not revoke the credentials that the selected callers created: %d. "+
		"They are residual until someone revokes or accepts them.", len(f.createdTargets)))
	caution(len(f.withOtherFields) > 0, fieldsWarning(f.withOtherFields))
	caution(f.scope.Node != "", "The node had access to its clients' tokens and database credentials. They remain valid unless another order revokes them.")
	return all
}

// listPolicies names the policies that allow reading any of the secrets.
func (f *search) listPolicies(out *conclavev1.Plan) error {
	acls, names := map[*policy.ACL]*space{}, map[*policy.ACL]string{}
	for _, in := range f.spaces {
		for name := range in.Begin(false).Below(access.PoliciesPrefix).Scan("", "") {
			acl, err := f.Policies.ACL(in.View, &access.Caller{Policies: []string{name}}, nil)
			if err != nil && !fault.Is(err, fault.Denied) {
				return err
			}
			if acl != nil {
				acls[acl], names[acl] = in, path.Join(in.path, name)
			}
		}
	}
	reaches, found := map[*space]*readable{}, map[string]bool{}
	for _, t := range f.targets {
		if !isSecret(t) {
			continue
		}
		in := f.spaceOf(t.Namespace)
		if reaches[in] == nil {
			reaches[in] = newReadable(acls, in, f.now)
		}
		_, name := splitRecord(t.Record)
		at := strings.TrimSuffix(t.Shown.Id, "/"+name)
		for acl := range reaches[in].allowing(at, in.mounts[at], name) {
			found[names[acl]] = true
		}
	}
	out.Policies = slices.Sorted(maps.Keys(found))
	return nil
}

func (f *search) listReaders(out *conclavev1.Plan) error {
	byID, current := map[string]*conclavev1.Plan_Reader{}, map[string]bool{}
	for _, t := range f.targets {
		if !isSecret(t) {
			continue
		}
		in, _ := f.root.In(t.Namespace)
		all, err := f.Readers.Of(in, t.Record)
		if err != nil {
			return err
		}
		counted := map[string]bool{} // instances can share an ID
		for i, r := range slices.Concat(all.Current, all.Stopped) {
			if counted[r.ID] {
				continue
			}
			counted[r.ID], current[r.ID] = true, current[r.ID] || i < len(all.Current)
			if byID[r.ID] == nil {
				selected, err := f.isReader(r)
				if err != nil {
					return err
				}
				byID[r.ID] = &conclavev1.Plan_Reader{Kind: r.Kind, Id: r.ID, Name: r.Name, Selected: selected && f.scope.NamesCallers() || f.ids[r.Caller()] || f.taken[r.Who.GetEntityId()]}
			}
			byID[r.ID].Secrets++
		}
	}
	ids := slices.Sorted(maps.Keys(byID))
	for _, selected := range []bool{false, true} {
		for _, id := range ids {
			switch {
			case byID[id].Selected != selected:
			case current[id]:
				out.Readers = append(out.Readers, byID[id])
			default:
				out.StoppedReaders = append(out.StoppedReaders, byID[id])
			}
		}
	}
	return nil
}

// consequences say what stops working.
func (f *search) consequences(p *conclavev1.Plan) (all []string) {
	say := func(holds bool, format string, args ...any) {
		if holds {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	others := len(slices.DeleteFunc(slices.Clone(p.Readers), (*conclavev1.Plan_Reader).GetSelected))
	callers, manual := f.scope.NamesCallers() || f.scope.Whole(), order.Count(p.Counts, order.Manual)
	say(callers && f.has(order.Revoke), "The tokens and certificates are permanently revoked. This includes batch tokens, which cannot be listed, and those that the callers created.")
	say(f.has(order.Disable, order.Quarantine), "Requests and logins that match the selector are denied until the order is undone.")
	say(f.scope.NamesTokens() && slices.ContainsFunc(f.targets, func(t *target) bool { return t.Shown.Kind == kindEntity }),
		"The entities of the selected tokens are disabled too, with all their other tokens. Their passwords and SecretIDs work again after the undo.")
	withoutAdmin := f.teamsWithoutAdmin()
	say(withoutAdmin != "", "The order applies to every admin of %s. An operator can add another with %s.", withoutAdmin, people.AddAdmin)
	say(len(f.outlets) > 0, "Webhooks and rotation policies that the selected callers wrote are suspended, and stay so after an undo: %d.", len(f.outlets))
	say(f.rotatesPasswords, "The passwords of the static credentials change, and their sessions are closed.")
	say(f.rotatesKeys, "The transit keys get new versions. Earlier versions still decrypt and verify until you retire them.")
	say(slices.ContainsFunc(f.targets, func(t *target) bool { return t.Shown.Kind == kindIssued || t.Shown.Kind == kindIssuer }),
		"The TLS and SSH certificates are permanently revoked. A server rejects them once it has the new CRL, KRL or OCSP response.")
	say(len(p.Leases) > 0, "The leased accounts are dropped and their sessions are closed.")
	say(others > 0 && f.has(order.Rotate), "Unselected readers that must read the new values: %d.", others)
	say(manual > 0, "Secrets without a usable rotator that must be replaced manually: %d.", manual)
	say(f.has(order.Lock), "Only approvers have access there until the order is undone.")
	say(f.has(order.ReadOnly), "Only approvers can write there until the order is undone.")
	say(f.has(order.Seal), "The cluster is sealed and serves no requests until the key holders unseal it.")
	say(f.scope.Node != "", "The node is removed, all batch tokens are revoked, and all certificates must be reissued.")
	return all
}

// teamsWithoutAdmin names the environments of teams in which the order blocks all admins.
func (f *search) teamsWithoutAdmin() string {
	if !f.has(order.Disable, order.Quarantine) {
		return ""
	}
	blocked := map[string]map[string]bool{} // by namespace
	for _, t := range f.targets {
		if t.Shown.Kind != kindEntity {
			continue
		}
		if blocked[t.Namespace] == nil {
			blocked[t.Namespace] = map[string]bool{}
		}
		blocked[t.Namespace][t.Shown.Id] = true
	}
	var all []string
	directory := people.Directory{Mounts: f.Mounts, Identities: f.Identities}
	for _, in := range f.spaces {
		ids := blocked[in.Namespace()]
		if ids == nil {
			continue
		}
		teams, _ := directory.AdministeredOnlyBy(in.View, ids) // a damaged record must not block an order
		if teams != "" && in.path != "" {
			teams += " in the namespace " + in.path
		}
		if teams != "" {
			all = append(all, teams)
		}
	}
	return strings.Join(all, ", ")
}

// required is how many approvals the order needs. A rule counts if it has a target in common with
// it, so no way of writing a selector gets around one. So does a rule whose names are gone.
func (f *search) required(ctx context.Context) (uint32, error) {
	if f.has(order.Lock, order.ReadOnly, order.Seal) || f.scope.Node != "" {
		return f.table.Highest(), nil
	}
	n := f.table.Settings.GetThreshold()
	for _, rule := range f.table.Settings.GetRules() {
		if rule.Threshold <= n {
			continue
		}
		scope, err := f.resolve(f.root, rule.Selector)
		if err != nil {
			n = rule.Threshold
			continue
		}
		if f.scope.Whole() && slices.ContainsFunc(cutoff.NewScope(scope).Namespaces(), func(id string) bool { return f.scope.Encloses(f.root, id) }) {
			n = rule.Threshold
			continue
		}
		guarded, err := f.search(ctx, f.root, inquiry{scope: scope, actions: usualActions, forRule: true})
		if err != nil {
			return 0, err
		}
		has := keysOf(guarded.targets)
		if slices.ContainsFunc(f.targets, func(t *target) bool { return has[keyOf(t)] }) || slices.ContainsFunc(f.mayHitUnstored, func(k state.Key) bool { return has[k] }) {
			n = rule.Threshold
		}
	}
	return n, nil
}

func keysOf(targets []*target) map[state.Key]bool {
	all := make(map[state.Key]bool, len(targets))
	for _, t := range targets {
		all[keyOf(t)] = true
	}
	return all
}
