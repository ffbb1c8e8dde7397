package snapshot

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// lostPath is a path whose write was lost.
type lostPath struct {
	Namespace string `json:"namespace"`
	// NamespaceID replaces Namespace for a rotation, whose event has only the ID.
	NamespaceID string `json:"namespace_id,omitempty"`
	Path        string `json:"path"`
	Operation   string `json:"operation"`
}

// lostPaths has the time of the last write to each path.
type lostPaths map[lostPath]time.Time

// These match the frequent requests that have the verb write, but store nothing.
var (
	computes    = lazyregexp.New(`^(sys/(unseal$|tools/|capabilities|audit-hash|snapshot/verify|(leases|wrapping)/lookup)|auth/token/lookup|identity/lookup/)`)
	usesTransit = lazyregexp.New(`^/?(decrypt|rewrap|datakey|sign|verify|hmac|hash|random)(/|$)`)
)

// pathOf returns nil for a request that wrote nothing.
func pathOf(r *audit.Record) *lostPath {
	if r.Decision != "allowed" || r.Field("dry_run") == "true" || computes.MatchString(r.Path) ||
		r.MountType == "transit" && usesTransit.MatchString(strings.TrimPrefix(r.Path, r.Mount)) {
		return nil
	}
	return &lostPath{Namespace: r.Namespace, Path: r.Path, Operation: r.Verb}
}

func pathOfEvent(r *audit.Record) *lostPath {
	if r.Path != withdrawal.Rotated {
		return nil
	}
	return &lostPath{NamespaceID: r.Field("namespace_id"), Path: r.Field("path"), Operation: "rotate"}
}

func (all lostPaths) add(p *lostPath, at time.Time) {
	if p != nil && at.After(all[*p]) {
		all[*p] = at
	}
}

func (p lostPath) String() string {
	if p.NamespaceID != "" {
		return p.Path + " (namespace ID " + p.NamespaceID + ")"
	}
	return path.Join(p.Namespace, p.Path)
}

type lostPathView struct {
	lostPath
	Time time.Time `json:"time"`
}

func (all lostPaths) view() []lostPathView {
	rows := []lostPathView{}
	for _, p := range slices.SortedFunc(maps.Keys(all), func(a, b lostPath) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.NamespaceID, b.NamespaceID), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Operation, b.Operation))
	}) {
		rows = append(rows, lostPathView{p, all[p].UTC()})
	}
	return rows
}

func (all lostPaths) text() cli.Sections {
	t := cli.NewTable("LOST", "PATH", "LAST")
	for _, row := range all.view() {
		t.Add(row.Operation, cli.Printable(row.String()), cli.FormatTime(row.Time))
	}
	return cli.Sections{
		t.Or(cli.Line("The logs show no lost write.")),
		cli.Line("Not verified: a write that was in progress during the recovery is listed, but\nmay have survived. Read a path before you repeat its write."),
		cli.Line("New leases and an engine's own scheduled rotations are not listed. To find\nrejected passwords, run `conclave operator lost-writes check`."),
	}
}
