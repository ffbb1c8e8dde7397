// Package impact names what a route does to secrets and to access. See engine.Impact.
package impact

import "strings"

// Action is a set of things that a request does to a secret. The zero value is undeclared.
type Action uint16

// The actions.
const (
	// None opens and changes no secret.
	None Action = 1 << iota
	// Describe reads names, settings or metadata, and discloses nothing about a value.
	Describe
	// Probe discloses something about a value: its field names, or whether a guess matches.
	Probe
	// Use computes with a value without returning it, as signing does.
	Use
	// Reveal returns a value.
	Reveal
	// Send arranges for values to go elsewhere later. Orders evaluate the request, and approval
	// requirements apply to each delivery.
	Send
	// Relabel changes the labels, marks or schedule of a secret.
	Relabel
	// Configure changes settings that can redirect or export a credential.
	Configure
	// Change replaces or hides a value.
	Change
	// Destroy removes values permanently.
	Destroy
	// Relocate takes secrets away from their path.
	Relocate

	// Discloses are the actions that the manual must describe, and Writes those that change
	// records.
	Discloses = Probe | Reveal | Send
	Writes    = Relabel | Configure | Change | Destroy | Relocate
)

// Has reports whether the sets have an action in common.
func (a Action) Has(other Action) bool { return a&other != 0 }

func (a Action) String() string {
	var names []string
	for i, name := range []string{"none", "describe", "probe", "use", "reveal", "send", "relabel", "configure", "change", "destroy", "relocate"} {
		if a.Has(1 << i) {
			names = append(names, name)
		}
	}
	return strings.Join(names, "+")
}

// Access is what a request does to someone's access. Audit records contain these values. The zero
// value is undeclared.
type Access string

// The effects on access.
const (
	// Neutral includes logins and child tokens, because break-glass orders follow those.
	Neutral Access = "neutral"
	// Grants is denied to quarantined callers.
	Grants Access = "grants"
	// Withdraws can use the disk reserve.
	Withdraws Access = "withdraws"
	// Either is for replacing or deleting a policy, role, group or entity.
	Either Access = "either"
)

// CanGrant reports whether someone can have more access afterward.
func (a Access) CanGrant() bool { return a == Grants || a == Either }

// CanWithdraw reports whether someone can have less access afterward.
func (a Access) CanWithdraw() bool { return a == Withdraws || a == Either }
