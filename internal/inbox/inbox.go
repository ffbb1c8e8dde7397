// Package inbox lists what waits for a second person, for the CLI and the console. It reads the
// routes of each kind as the caller; see docs/internals/design/access.md#the-inbox.
package inbox

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/span"
)

// The kinds of items.
const (
	BreakGlass = "breakglass"
	Request    = "request"
	Rotation   = "rotation"
	Finding    = "finding"
	Access     = "access"
	Review     = "review"
	Evidence   = "evidence"
)

// Item is one pending decision.
type Item struct {
	Kind      string `json:"kind"`
	ID        string `json:"id"`
	Requester string `json:"requester"`
	Subject   string `json:"subject"`
	Reason    string `json:"reason"`
	// approval is the path that approves the item. It is empty if the caller is known not to be an
	// approver.
	approval string
}

// Reader sends a read request and decodes its response.
type Reader func(path string, in map[string]any, out proto.Message) error

// Inbox is what a caller can see of the pending decisions in a namespace.
type Inbox struct {
	// Items wait for the caller, and ForOthers only for other people.
	Items, ForOthers []Item
	// Denied names the kinds that the caller cannot list here, in the plural. It is empty for a
	// caller with only team roles, whom the other kinds do not concern.
	Denied []string
	// Failures has an error for each kind that is incomplete.
	Failures []error
}

// sources has the most urgent kind first. Each needs the read capability on its paths.
var sources = []struct {
	noun  string
	paths []string
	page  func(read Reader, in map[string]any) (items []Item, next string, err error)
}{
	{"break-glass orders", []string{"sys/breakglass/orders"}, orders},
	{"requests", nil, requests},
	{"rotation exceptions", []string{"sys/inventory", "sys/rotation/report"}, rotationExceptions},
	{"acceptances of findings", []string{"sys/findings"}, acceptances},
	{"access exceptions", []string{"sys/access/crossings"}, accessExceptions},
	{"access reviews", []string{"sys/access/reviews"}, reviews},
	{"evidence packs", []string{"sys/evidence/packs"}, packs},
}

// List reads every kind that the caller may list. It checks the permissions first, because denied
// requests would look like probing in the audit log.
func List(read Reader) (all Inbox) {
	var paths []string
	for _, s := range sources {
		paths = append(paths, s.paths...)
	}
	denied, isMember := deniedPaths(read, "read", paths)
	for _, s := range sources {
		if slices.ContainsFunc(s.paths, func(path string) bool { return denied[path] }) {
			if !isMember {
				all.Denied = append(all.Denied, s.noun)
			}
			continue
		}
		for in := (map[string]any{"limit": 1000}); in["after"] != ""; {
			items, next, err := s.page(read, in)
			if err != nil {
				all.Failures = append(all.Failures, fmt.Errorf("cannot list the %s: %w", s.noun, err))
				break
			}
			all.add(read, items)
			in["after"] = next
		}
	}
	return all
}

// add asks the server which of the items the caller can approve.
func (all *Inbox) add(read Reader, items []Item) {
	var paths []string
	for _, x := range items {
		if x.approval != "" {
			paths = append(paths, x.approval)
		}
	}
	denied, _ := deniedPaths(read, "update", paths)
	for _, x := range items {
		if x.approval == "" || denied[x.approval] {
			all.ForOthers = append(all.ForOthers, x)
		} else {
			all.Items = append(all.Items, x)
		}
	}
}

// NotCovered returns a sentence about Denied, or "".
func (all Inbox) NotCovered() string {
	if len(all.Denied) == 0 {
		return ""
	}
	return "Not shown, because you cannot list them here: " + strings.Join(all.Denied, ", ") + "."
}

// deniedPaths returns none if the check fails. Each request then reports its own cause.
func deniedPaths(read Reader, capability string, paths []string) (denied map[string]bool, hasOnlyTeamRoles bool) {
	denied = map[string]bool{}
	for paths := range slices.Chunk(paths, 200) {
		var checks []string
		for _, path := range paths {
			checks = append(checks, capability+" "+path)
		}
		out := new(conclavev1.PermissionsResponse)
		if read("sys/internal/ui/permissions", map[string]any{"checks": checks}, out) != nil || len(out.Denials) != len(checks) {
			continue
		}
		hasOnlyTeamRoles = out.GetOnlyTeamRoles()
		for i, why := range out.Denials {
			// An approval that itself needs approval still waits for the caller.
			held := capability == "update" && i < len(out.NeedsApproval) && out.NeedsApproval[i]
			denied[paths[i]] = why != "" && !held
		}
	}
	return denied, hasOnlyTeamRoles
}

func orders(read Reader, in map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.Orders)
	err = read("sys/breakglass/orders", in, out)
	for _, o := range out.Orders {
		if s := o.Statement; order.AwaitsApproval(o) {
			items = append(items, Item{BreakGlass, s.Id, s.Proposer, s.Incident + ": " + order.Summary(s), s.Reason, "sys/breakglass/orders/" + s.Id + "/approve"})
		}
	}
	return items, out.GetNextAfter(), err
}

func requests(read Reader, _ map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.ApprovalRequests)
	err = read("sys/approvals", nil, out)
	for _, r := range out.Requests {
		if r.State == "pending" {
			x := Item{Request, r.Id, r.Requester.GetName(), r.Operation + " " + r.Path, r.Reason, ""}
			if r.Role != nil {
				x.Subject = RolePrefix + DescribeRole(r.Role)
			}
			if r.CanApprove {
				x.approval = "sys/approvals/" + r.Id + "/approve"
			}
			items = append(items, x)
		}
	}
	return items, "", err
}

func rotationExceptions(read Reader, in map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.FindResponse)
	in["query"] = "is:exception-requested"
	err = read("sys/search", in, out)
	for _, c := range out.Credentials {
		items = append(items, Item{Rotation, c.Path, c.Exception.GetRequestedBy(), c.Path, c.Exception.GetReason(), "sys/rotation/approve/" + c.Path})
	}
	return items, out.GetNextAfter(), err
}

func acceptances(read Reader, in map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.Findings)
	err = read("sys/findings", in, out)
	for _, f := range out.Findings {
		if a := f.Acceptance; a != nil && a.ApprovedBy == "" && a.Expires.AsTime().After(time.Now()) && (f.State != "gone" || f.Leak != "closed") {
			place := cmp.Or(f.Place.GetPath(), f.Id)
			if line := f.Place.GetLine(); line > 0 {
				place += fmt.Sprint(":", line)
			}
			items = append(items, Item{Finding, f.Id, a.RequestedBy, place, a.Reason, "sys/findings/approve/" + f.Id})
		}
	}
	return items, out.GetNextAfter(), err
}

func accessExceptions(read Reader, _ map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.AccessCrossings)
	err = read("sys/access/crossings", map[string]any{"exceptions_only": true}, out)
	for _, e := range out.Exceptions {
		if e.ApprovedBy == "" {
			items = append(items, Item{Access, e.Id, e.RequestedBy, e.Identity + " in " + strings.Join(e.Environments, ", "), e.Reason, "sys/access/exceptions/" + e.Id + "/approve"})
		}
	}
	return items, "", err
}

func reviews(read Reader, in map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.AccessReviews)
	err = read("sys/access/reviews", in, out)
	for _, r := range out.Reviews {
		if r.SignedOff == nil {
			items = append(items, Item{Review, r.Id, r.StartedBy, fmt.Sprintf("%s: %d undecided", r.Owner, r.Undecided), "", "sys/access/reviews/" + r.Id + "/sign-off"})
		}
	}
	return items, out.GetNextAfter(), err
}

// packs omits those without signers, because nobody was asked to sign them off.
func packs(read Reader, in map[string]any) (items []Item, next string, err error) {
	out := new(conclavev1.EvidencePacks)
	err = read("sys/evidence/packs", in, out)
	for _, p := range out.Packs {
		if p.SignOff == nil && len(p.Signers) > 0 {
			items = append(items, Item{Evidence, p.Id, p.Author, p.Framework + " pack of " + p.Created.AsTime().Format(time.DateOnly), "", "sys/evidence/packs/" + p.Id + "/sign-off"})
		}
	}
	return items, out.GetNextAfter(), err
}

// RolePrefix begins the subject of a request for a team role.
const RolePrefix = "role "

// DescribeRole returns a text such as "viewer in web (prod) for 2h".
func DescribeRole(r *conclavev1.RequestedRole) string {
	return fmt.Sprintf("%s in %s (%s) for %s", r.Role, path.Join(r.Team, r.Service), r.Environment, span.String(time.Duration(r.TtlSeconds)*time.Second))
}
