package enginetest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// checkCredentials checks what a secrets engine declares about its credentials. Auth methods have
// none in the inventory.
func checkCredentials(t testing.TB, e *engine.Engine) {
	t.Helper()
	c := e.Credentials
	switch {
	case c == nil && (len(e.Routes) == 0 || slices.ContainsFunc(e.Routes, engine.Route.IsLogin)):
	case c == nil:
		t.Errorf("the engine has routes, but declares neither its credentials nor their absence: set Engine.Credentials, or engine.NoCredentials with a reason")
	case c.None != "":
		if !reflect.DeepEqual(c, engine.NoCredentials(c.None)) || slices.ContainsFunc(e.Routes, func(r engine.Route) bool { return r.Issues || r.Reveals != nil }) {
			t.Errorf("the engine declares that it has no credentials, but lists, issues or reveals some")
		}
	case c.Scan == nil && c.Leased == nil, c.Scan != nil && (c.Get == nil || c.Describes == nil):
		t.Errorf("Credentials needs Leased, or Scan with Get and Describes")
	case (c.Steps != nil || c.Values != nil) && c.Changes == nil:
		t.Errorf("credentials that can be rotated need Credentials.Changes")
	case (c.Issued == nil) != (c.Authority == nil):
		t.Errorf("an engine that issues certificates needs both Credentials.Issued and Credentials.Authority")
	case (c.Drill.None == "") == ((c.Drill.Write == "" || c.Drill.Read == "") && (c.Drill.Issue == nil || c.Drill.List == "")):
		t.Errorf("Credentials.Drill needs a step, or the reason why there is none")
	}
}

// checkEntries compares the entries of a mount with its declarations.
func (s *suite) checkEntries(t testing.TB) {
	t.Helper()
	c := s.m.Engine.Credentials
	if c == nil || c.Scan == nil {
		return
	}
	names := slices.Collect(c.Scan(s.m.State.Begin(), ""))
	for i, name := range names {
		if rest := slices.Collect(c.Scan(s.m.State.Begin(), name)); !slices.Equal(rest, names[i+1:]) || i > 0 && names[i-1] >= name {
			t.Errorf("Credentials.Scan is out of order after %q", name)
		}
		e, err := s.m.Entry(name)
		switch {
		case err != nil && !s.damaged:
			t.Errorf("the entry of %q: %v", name, err)
		case e == nil || s.damaged:
		case e.Kind == "" || strings.HasPrefix(name, engine.Private):
			t.Errorf("the entry of %q has no kind, or is a private record", name)
		case !slices.Contains(c.Kinds, e.Kind):
			t.Errorf("Credentials.Kinds lacks the kind of the entry %q", name)
		case leaks(fmt.Sprintf("%+v %s", *e, e.Identity)):
			t.Errorf("the entry of %q holds a secret", name)
		case e.Can&engine.Rotate != 0 && c.Steps == nil, e.Can&^engine.Rotate != 0 && c.Act == nil:
			t.Errorf("the entry of %q has an ability without Credentials.Steps or Credentials.Act", name)
		case c.Labels != nil:
			if l, err := c.Labels(s.m.State.Begin(), name); err != nil || l != e.Or(e.Inherited) {
				t.Errorf("Credentials.Labels and Credentials.Get disagree about %q", name)
			}
		}
	}
}

// Entry returns the inventory's entry of a name, or nil.
func (m *Mount) Entry(name string) (*engine.Entry, error) {
	return m.Engine.Credentials.Get(&engine.Call{Path: name, Now: m.Now(), Options: m.Options, Tx: m.State.Begin()})
}
