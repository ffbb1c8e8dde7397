package team

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/object"
)

// flushReaders collects the reads that the nodes have not stored yet. The route then runs again.
func (p *report) flushReaders() error {
	behind, err := engine.Ask(p.ctx, p.call, "readers", func(ctx context.Context) ([]string, error) { return p.Readers.Flush(ctx), nil })
	if len(behind) > 0 {
		p.omit("The latest reads on " + strings.Join(behind, ", ") + ".")
	}
	return err
}

// noteReads lists the secrets whose current value the person may know.
func (p *report) noteReads() error {
	for _, at := range slices.Sorted(maps.Keys(p.mounted)) {
		m := p.mounted[at]
		prefix, directory := readers.Prefix+m.Prefix, ""
		if p.team != nil && m.IsKV() {
			directory = p.team.name + "/"
		}
		for record := range p.tx.View.Scan(prefix+directory, "") {
			if name := record[len(prefix):]; p.coversSecret(at + "/" + name) {
				if err := p.noteRead(at, m, name); err != nil {
					return err
				}
			}
		}
	}
	gaps, err := readers.Gaps(p.tx.View, p.call.Now, time.Time{})
	p.omit(gaps...)
	return err
}

func (p *report) noteRead(at string, m *mount.Mount, name string) error {
	x := p.tx.View.Index(m.Prefix + name)
	history, err := p.Readers.History(p.tx.View, m.Prefix+name)
	if err != nil || x == nil {
		return err
	}
	mayRead := func(area string) bool {
		return p.by.ACL.Decide(&policy.Question{Path: p.from + at + area + name, Capability: policy.Read, Now: p.call.Now, Environments: []string{x.Environment}}).Allowed
	}
	if p.team != nil && m.IsKV() && !mayRead("/metadata/") {
		p.omit("Secrets whose metadata you cannot read.")
		return nil
	}
	if !history.ForgottenLast.IsZero() {
		p.omit(fmt.Sprintf("Earlier reads of secrets that have had more than %d readers.", readers.Most))
	}
	reads := slices.DeleteFunc(history.Readers, func(r readers.Reader) bool { return !p.member.is(r.Who.GetEntityId()) })
	if len(reads) == 0 {
		return nil
	}
	item, err := p.Inventory.Find(p.unguarded(), p.call.Now, at+"/"+name)
	if err != nil {
		return err
	}
	known := &conclavev1.KnownSecret{Path: at + "/" + name, Environment: x.Environment, LastRead: timestamppb.New(reads[0].Last)}
	switch {
	case m.Engine.Type == "kv":
		if parts := strings.Split(name, "/"); len(parts) == 4 && parts[3] == "config" {
			known.Service = parts[0] + "/" + parts[1]
		}
		compared := false
		// A reader chooses the version that it confirms.
		if !slices.ContainsFunc(reads, func(r readers.Reader) bool { return r.Version == 0 || r.Confirms }) && mayRead("/data/") {
			known.Fields, compared = p.unchanged(m, name, reads)
		}
		if compared && len(known.Fields) == 0 {
			return nil
		}
		known.Fields = slices.DeleteFunc(known.Fields, func(field string) bool { return field == "" })
		known.Uncertain = !compared && !slices.ContainsFunc(reads, func(r readers.Reader) bool { return r.Version == x.Version })
	case item != nil && item.Made.After(reads[0].Last):
		// The previous password of alternating accounts stays valid, and a write can keep fields.
		if !m.IsKV() && !item.Alternates && item.Made.Sub(reads[0].Last) > time.Second {
			return nil
		}
		known.Uncertain = true
	}
	if len(p.Read) == maxListed {
		p.omit(fmt.Sprintf("Secrets after the first %d.", maxListed))
	} else {
		p.Read = append(p.Read, known)
	}
	return nil
}

// unchanged returns the fields whose current value was in a version that the person read, under any
// name. It compares nothing if a version is gone, or a guard keeps the secret from the caller.
func (p *report) unchanged(m *mount.Mount, name string, reads []readers.Reader) (fields []string, compared bool) {
	current, err := p.Guard.Value(p.unguarded(), p.call.Now, p.by, m, name)
	if err != nil {
		return nil, false
	}
	call, seen := m.Call(p.unguarded(), p.call.Now), map[string]bool{}
	call.Path = name
	for _, r := range reads {
		old, err := guard.Bookkeeping.Readers(m.Engine.Credentials).Value(call, r.Version)
		if err != nil {
			return nil, false
		}
		for _, sum := range digestsOf(old) {
			seen[sum] = true
		}
	}
	for field, sum := range digestsOf(current) {
		if seen[sum] {
			fields = append(fields, field)
		}
	}
	return access.Sorted(fields), true
}

// digestsOf treats a value that is no object as one field without a name.
func digestsOf(v *conclavev1.Value) map[string]string {
	if v.GetObject() == nil {
		whole, _ := proto.Marshal(v) // it was stored
		return map[string]string{"": digest(string(whole))}
	}
	all := map[string]string{}
	for f := range object.Fields(v.GetObject()) {
		text, isText := object.Text(f.Value)
		if !isText {
			text = f.Value
		}
		all[f.Name()] = digest(string(text))
	}
	return all
}
