package kv

import (
	"cmp"
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxPage = 1000
	// maxName is longer than any path.
	maxName = 1024
	// maxSeen bounds the work of a search that finds little: its page then ends early.
	maxSeen = 100_000
)

func list(_ context.Context, call *engine.Call, in *conclavev1.ListRequest) (*conclavev1.ListResponse, error) {
	if err := engine.CheckLine("the name to continue after", in.After, maxName); err != nil {
		return nil, err
	}
	p := newPage(call, in.Limit)
	if in.Recursive {
		p.all(in.After, func(string, *engine.Index) bool { return true })
	} else {
		for name, x := range engine.Names(call.Tx, call.Path, in.After) {
			if !p.add(name, x) {
				break
			}
		}
	}
	return p.out, nil
}

func listNames(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(call.Tx, call.Path, in.After)), nil
}

func scanNames(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Below(call.Tx, call.Path, in.After)), nil
}

func search(_ context.Context, call *engine.Call, in *conclavev1.SearchRequest) (*conclavev1.ListResponse, error) {
	matches, err := matcher(in.Metadata)
	err = cmp.Or(err, engine.CheckLine("the name to continue after", in.After, maxName), engine.CheckLine("the path fragment", in.Contains, maxName))
	if err != nil {
		return nil, err
	}
	part := strings.ToLower(in.Contains)
	p := newPage(call, in.Limit)
	folder := call.Path
	if folder != "" {
		folder += "/"
	}
	p.inherited = call.Options.Inherited()
	p.all(in.After, func(path string, x *engine.Index) bool { return containsFold(folder+path, part) && matches(x) })
	return p.out, nil
}

// page gathers the names below a folder.
type page struct {
	call  *engine.Call
	limit int
	out   *conclavev1.ListResponse
	// inherited are the labels that a search assumes for secrets without their own.
	inherited engine.Labels
}

func newPage(call *engine.Call, limit uint32) *page {
	at := call.Tx.Revision()
	p := &page{call: call, limit: maxPage, out: &conclavev1.ListResponse{Revision: &conclavev1.Revision{Epoch: at.Epoch, Index: at.Index}}}
	if limit > 0 && limit < maxPage {
		p.limit = int(limit)
	}
	return p
}

// all adds every secret below the folder that matches.
func (p *page) all(after string, matches func(path string, x *engine.Index) bool) {
	seen := 0
	for path, x := range engine.Below(p.call.Tx, p.call.Path, after) {
		if seen == maxSeen {
			p.out.NextAfter = after
			return
		}
		seen++
		if l := x.Labels().Or(p.inherited); l != x.Labels() {
			x = new(*x)
			x.Owner, x.Environment, x.Sensitivity = l.Owner, l.Environment, l.Sensitivity
		}
		if after = path; matches(path, x) && !p.add(path, x) {
			return
		}
	}
}

// entry is an Entry with what it points to.
type entry struct {
	conclavev1.ListResponse_Entry
	meta metadata
}

// add returns false when the page is full. Folders have no index.
func (p *page) add(name string, x *engine.Index) bool {
	if n := len(p.out.Entries); n == p.limit {
		p.out.NextAfter = p.out.Entries[n-1].Name
		return false
	}
	e := new(entry)
	e.Name = name
	if x != nil {
		e.Metadata = e.meta.set(x)
		e.CurrentVersion = x.Version
		e.Deleted = gone(x, p.call.Now)
	}
	p.out.Entries = append(p.out.Entries, &e.ListResponse_Entry)
	return true
}

func gone(x *engine.Index, now time.Time) bool {
	return x.Gone || x.GoneAt != 0 && x.GoneAt <= now.Unix()
}

// matcher returns a test for the fields of m that are present.
func matcher(m *conclavev1.Metadata) (func(*engine.Index) bool, error) {
	if m == nil {
		return func(*engine.Index) bool { return true }, nil
	}
	if m.MaxVersions != nil || m.DeleteVersionAfterSeconds != nil || m.CasRequired != nil || m.CustomMetadata != nil {
		return nil, fault.New(fault.Invalid, "a search can filter by class, owner, environment, sensitivity, description and expires, but not by settings or custom metadata")
	}
	// The metadata that is asked for must be such that a secret can have it.
	if err := new(edit).setIndex(m); err != nil {
		return nil, err
	}
	is := func(want *string, have string) bool { return want == nil || engine.SameLabel(*want, have) }
	return func(x *engine.Index) bool {
		return (m.Class == nil || int32(*m.Class) == x.Class) &&
			is(m.Owner, x.Owner) && is(m.Environment, x.Environment) && is(m.Sensitivity, x.Sensitivity) && is(m.Description, x.Description) &&
			(m.Expires == nil || x.Expires != 0 && x.Expires <= m.Expires.Seconds)
	}, nil
}

// containsFold reports whether s contains part, which is in lower case, in any case of letters.
func containsFold(s, part string) bool {
	for i := range len(s) {
		if s[i] >= 0x80 {
			return strings.Contains(strings.ToLower(s), part)
		}
	}
	for i := 0; i+len(part) <= len(s); i++ {
		j := 0
		for j < len(part) && lower(s[i+j]) == part[j] {
			j++
		}
		if j == len(part) {
			return true
		}
	}
	return false
}

func lower(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}
