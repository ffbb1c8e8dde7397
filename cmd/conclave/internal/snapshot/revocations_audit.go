package snapshot

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/order"
)

// logged are the revocations in audit logs.
type logged struct {
	// byMount has the lines of the field "revoked", by the namespace and path of each mount that
	// the logs mention.
	byMount        map[string][]string
	oldest, newest time.Time
	damaged        bool
	// begins has the time of the first record of each node, or the zero time if its log has no
	// earlier ones.
	begins map[string]time.Time
}

// completeSince returns when the logs of all nodes have begun, or the zero time if none lacks
// files.
func (l *logged) completeSince() (since time.Time) {
	for _, t := range l.begins {
		if t.After(since) {
			since = t
		}
	}
	return since
}

func readRevocations(c *cobra.Command, logs []string) (*logged, error) {
	l := &logged{byMount: map[string][]string{}, begins: map[string]time.Time{}}
	defer cli.Spinner.Stop()
	for _, log := range logs {
		cli.Spinner.Start("Reading " + log)
		var begin time.Time
		report, err := audit.Read(log, func(r *audit.Record) error {
			if l.add(r); begin.IsZero() {
				begin = r.Time
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		switch other, seen := l.begins[report.Node]; {
		case report.First == 0:
			l.begins[report.Node] = time.Time{}
		case !begin.IsZero() && (!seen || begin.Before(other)):
			l.begins[report.Node] = begin
		}
		if report.Bad != nil {
			l.damaged = true
			cli.Warn(c, fmt.Sprintf("the audit log %s is damaged, and may have further revocations: %s", log, report.Bad.Reason))
		}
	}
	return l, nil
}

func (l *logged) add(r *audit.Record) {
	if l.oldest.IsZero() || r.Time.Before(l.oldest) {
		l.oldest = r.Time
	}
	if r.Time.After(l.newest) {
		l.newest = r.Time
	}
	mount := path.Join(r.Namespace, r.Mount)
	replayedIn, isReplay := strings.CutPrefix(r.Path, "sys/revocations/replay/")
	switch {
	case r.Kind == audit.Event && r.Path == "sys/revocations/revoked":
		mount = path.Join(r.Field("namespace"), r.Field("path"))
	case r.Kind != audit.Response || r.Mount == "" || r.Error != "" && r.Error != "unknown":
		return
	case isReplay:
		mount = path.Join(r.Namespace, replayedIn)
	}
	lines := l.byMount[mount]
	for _, f := range r.Fields {
		if f.Name == "revoked" && !strings.HasPrefix(mount, order.DrillPrefix) {
			lines = append(lines, slices.DeleteFunc(strings.Split(f.Value, "\n"), isMoot)...)
		}
	}
	l.byMount[mount] = lines
}

// isMoot reports whether a line is no revocation, or that of a certificate that expired over a day
// ago. The server validates the others.
func isMoot(line string) bool {
	fields := strings.Split(line, " ")
	if len(fields) != 4 {
		return true
	}
	expires, _ := strconv.ParseInt(fields[2], 10, 64)
	return expires != 0 && time.Since(time.Unix(expires, 0)) > 24*time.Hour
}

// replayAfterRestore replays the revocations of the logs in each mount that needs it, and says what
// is left to do. The restore itself has succeeded, so a failure is part of the text.
func replayAfterRestore(c *cobra.Command, logs []string, saved time.Time) (all cli.Sections) {
	failed := func(err error) cli.Sections {
		return append(all, cli.Linef("Certificate revocations were not replayed: %s. See `conclave operator revocations list`.", cli.Printable(err.Error())))
	}
	config, err := cli.Config(c)
	if err != nil {
		return failed(err)
	}
	config.Namespace = "" // as for the restore
	cluster, err := client.New(config)
	if err != nil {
		return failed(err)
	}
	defer func() { _ = cluster.Close() }()
	held, err := cluster.HeldMounts(c.Context())
	if errors.Is(err, client.ErrNotFound) || err != nil && len(logs) == 0 || err == nil && len(held.Mounts) == 0 { // older servers have no such route
		return nil
	}
	if err != nil {
		return failed(err)
	}
	if len(logs) == 0 {
		return cli.Sections{cli.Linef("Mounts that publish no CRL or KRL until you run `conclave operator revocations replay` or `accept`: %d.", len(held.Mounts))}
	}
	found, err := readRevocations(c, logs)
	if err != nil {
		return failed(err)
	}
	// A revocation under a path that no restored mount has may belong to one that was moved since.
	stray := len(found.byMount)
	for _, lines := range found.byMount {
		if len(lines) == 0 {
			stray--
		}
	}
	for _, m := range held.Mounts {
		if len(found.byMount[path.Join(m.Namespace, m.Path)]) > 0 {
			stray--
		}
	}
	if stray > 0 {
		all = append(all, cli.Linef("The logs have revocations in %s that the snapshot lacks or has under another path. Check them before you accept.", cli.Plural(stray, "mount")))
	}
	late := found.completeSince().After(saved)
	if late {
		all = append(all, cli.Linef("A log begins at %s, after the snapshot was saved, and may lack revocations. Replay its older files before you accept.", cli.FormatTime(found.completeSince())))
	}
	for _, m := range held.Mounts {
		at := path.Join(m.Namespace, m.Path)
		out, err := cluster.ReplayRevocations(c.Context(), m.Path, &client.Replay{Namespace: m.Child, Revocations: found.byMount[at], Complete: !found.damaged && !late && stray == 0})
		if err != nil {
			return failed(err)
		}
		all = append(all, replayed(at, out))
	}
	return all
}
