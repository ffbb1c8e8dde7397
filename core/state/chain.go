package state

import (
	"cmp"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Chain is the namespaces from the root down to that of a request.
type Chain struct {
	Views []*View
	Names []string
	root  [1]*View // spares the most common chain an allocation
	// Closed is why nobody is served there: the namespace or one above it is locked, sealed or not
	// there. Then Views has only those that callers may belong to.
	Closed error
}

// What a namespace is on the way to while its leases are taken back, see peerv1.NamespaceRecord.
const (
	Sealing  = "sealing"
	Deleting = "deleting"
)

// Why a namespace is closed.
var (
	ErrNamespaceSealed   = fault.New(fault.Sealed, "the namespace is sealed; its key holders can unseal it with 'conclave namespace unseal'")
	ErrNamespaceOpening  = fault.New(fault.Unavailable, "the namespace was unsealed, and this node is still loading it; try again in a moment")
	errNamespaceLocked   = fault.New(fault.Precondition, "the namespace is locked; an operator of its parent can unlock it with 'conclave namespace unlock'")
	errNamespaceSealing  = fault.New(fault.Sealed, "the namespace is being sealed: it serves no requests, and its keys are removed after its leases are revoked")
	errNamespaceDeleting = fault.New(fault.Precondition, "the namespace is being deleted: it serves no requests, and its keys are removed after its leases are revoked")
	errNamespace         = fault.New(fault.NotFound, "there is no such namespace, or you have no access to it")
)

// Within finds a namespace by its path from the root.
func Within(root *View, path string) (*Chain, error) {
	c := &Chain{root: [1]*View{root}}
	c.Views = c.root[:]
	if path == "" {
		return c, nil
	}
	c.Names = strings.Split(path, "/")
	for i, name := range c.Names {
		record, err := Read(c.Views[i].Begin(false), NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		if err != nil {
			return nil, err
		}
		v, open := root.In(record.Id)
		switch {
		case record.Sealed:
			c.Closed = ErrNamespaceSealed
			return c, nil
		case root.Opening(record.Id):
			c.Closed = ErrNamespaceOpening
			return c, nil
		case record.Id == "" || !open:
			c.Closed = cmp.Or(c.Closed, error(errNamespace))
			return c, nil
		case record.Ending == Sealing:
			c.Closed = errNamespaceSealing
		case record.Ending == Deleting:
			c.Closed = errNamespaceDeleting
		case record.Locked:
			c.Closed = errNamespaceLocked
		}
		c.Views = append(c.Views, v)
	}
	return c, nil
}

// Shut reports whether the namespace is there with its keys, and closed to its callers all the
// same.
func (c *Chain) Shut() bool {
	return c.Closed == errNamespaceLocked || c.Closed == errNamespaceSealing || c.Closed == errNamespaceDeleting
}

// Path is the way to the namespace from the root, "" for the root itself.
func (v *View) Path() (string, error) {
	above, inside := v.Above()
	if !inside {
		return "", nil
	}
	way, err := above.Path()
	if err != nil {
		return "", err
	}
	for path := range above.Scan(NamespacesPrefix, "") {
		r, err := Read(above.Begin(false), path, new(peerv1.NamespaceRecord))
		if err != nil || r.Id == v.Namespace() {
			return strings.TrimPrefix(way+"/"+strings.TrimPrefix(path, NamespacesPrefix), "/"), err
		}
	}
	return "", fault.New(fault.NotFound, "the namespace was deleted during the request")
}

// Deleting reports whether the view's namespace, or one above it, is being deleted.
func (v *View) Deleting() bool {
	above, inside := v.Above()
	if !inside {
		return false
	}
	for path, x := range above.Scan(NamespacesPrefix, "") {
		if x.Expires == 0 { // only a namespace that is ending expires
			continue
		}
		if r, err := Read(above.Begin(false), path, new(peerv1.NamespaceRecord)); err == nil && r.Id == v.Namespace() && r.Ending == Deleting {
			return true
		}
	}
	return above.Deleting()
}

// View is the namespace of the request. Without one that serves it is empty, and refuses what an
// empty one refuses, so that others than its callers do not learn the difference.
func (c *Chain) View() *View {
	if c.Closed != nil {
		return c.Views[0].Nowhere()
	}
	return c.Views[len(c.Views)-1]
}

// From is the way from the i-th namespace to that of the request, with a slash at its end.
func (c *Chain) From(i int) string {
	if i == len(c.Names) {
		return ""
	}
	return strings.Join(c.Names[i:], "/") + "/"
}

// Guard makes a write depend on its namespace being there, and open.
func (c *Chain) Guard(tx *Tx) {
	for i, name := range c.Names[:min(len(c.Names), len(c.Views))] {
		tx.In(c.Views[i]).Guard(NamespacesPrefix + name)
	}
}
