package snapshot

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/order"
)

// logged are the revocations in audit logs.
type logged struct {
	// byMount has the lines of the field "revoked", by the namespace and path of each mount that
	// the logs mention.
	byMount map[string][]string
	// namespaces has the namespace of each of those mounts.
	namespaces     map[string]string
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
	l := &logged{byMount: map[string][]string{}, namespaces: map[string]string{}, begins: map[string]time.Time{}}
	defer cli.Spinner.Stop()
	for _, log := range logs {
		cli.Spinner.Start("Reading " + log)
		begins := map[string]time.Time{}
		reports, err := audit.ReadAny(log, func(_, node string, r *audit.Record) error {
			if l.add(r); begins[node].IsZero() || r.Time.Before(begins[node]) {
				begins[node] = r.Time
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		for _, report := range reports {
			begin := begins[report.Node]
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
	mount, namespace := path.Join(r.Namespace, r.Mount), r.Namespace
	replayedIn, isReplay := strings.CutPrefix(r.Path, "sys/revocations/replay/")
	switch {
	case r.Kind == audit.Event && r.Path == "sys/revocations/revoked":
		mount, namespace = path.Join(r.Field("namespace"), r.Field("path")), r.Field("namespace")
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
	l.byMount[mount], l.namespaces[mount] = lines, namespace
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

// replayAfterRestore reports a failure as part of the text, because the restore has succeeded.
func replayAfterRestore(c *cobra.Command, logs []string, saved time.Time) cli.Sections {
	all, err := replayRevocations(c, logs, saved, "")
	if err != nil {
		return append(all, cli.Linef("Certificate revocations were not replayed: %s. See `conclave operator revocations list`.", cli.Printable(err.Error())))
	}
	return all
}

const acceptAdvice = "To publish without the missing records, run `conclave operator revocations accept MOUNT --reason TEXT`."

// replayRevocations replays the revocations of the logs in each mount, and says what is left to do.
// Mounts publish again only if the logs are complete. Otherwise, advice says what to do about them.
func replayRevocations(c *cobra.Command, logs []string, since time.Time, advice string) (all cli.Sections, err error) {
	config, err := cli.Config(c)
	if err != nil {
		return nil, err
	}
	config.Namespace = "" // as for the restore
	cluster, err := client.New(config)
	if err != nil {
		return nil, err
	}
	defer func() { _ = cluster.Close() }()
	held, err := cluster.HeldMounts(c.Context())
	switch {
	case err != nil:
		return nil, err
	case len(logs) == 0 && len(held.Mounts) == 0:
		return nil, nil
	case len(logs) == 0:
		return cli.Sections{cli.Linef("Mounts that publish no CRL or KRL until you run `conclave operator revocations replay` or `accept`: %d.", len(held.Mounts))}, nil
	}
	found, err := readRevocations(c, logs)
	if err != nil {
		return nil, err
	}
	all, stray := found.replayPublishing(c.Context(), cluster, held)
	if len(stray) > 0 {
		all = append(all, cli.Linef("The logs have revocations in %s that the cluster lacks or has under another path (%s). Check them before you accept.",
			cli.Plural(len(stray), "mount"), cli.Printable(strings.Join(stray, ", "))))
	}
	late := found.completeSince().After(since)
	if late {
		all = append(all, cli.Linef("A log begins at %s, within the lost period, and may lack revocations. Replay its older files before you accept.", cli.FormatTime(found.completeSince())))
	}
	if found.damaged || late || len(stray) > 0 {
		advice = acceptAdvice
	}
	complete := advice == ""
	for _, m := range held.Mounts {
		at := path.Join(m.Namespace, m.Path)
		out, err := cluster.ReplayRevocations(c.Context(), m.Path, &client.Replay{Namespace: m.Child, Revocations: found.byMount[at], Complete: complete})
		if err != nil {
			return all, err
		}
		all = append(all, replayed(at, out))
	}
	if !complete && len(held.Mounts) > 0 {
		all = append(all, cli.Line(advice))
	}
	return all, nil
}

// replayPublishing replays in the mounts whose loss an operator has accepted before the logs were
// found. It returns the paths that reject that, which may belong to mounts that were moved.
func (l *logged) replayPublishing(ctx context.Context, cluster *client.Client, held *conclavev1.HeldMounts) (all cli.Sections, stray []string) {
	others := maps.Clone(l.byMount)
	for _, m := range held.Mounts {
		delete(others, path.Join(m.Namespace, m.Path))
	}
	for _, at := range slices.Sorted(maps.Keys(others)) {
		if len(others[at]) == 0 {
			continue
		}
		namespace := l.namespaces[at]
		out, err := cluster.ReplayRevocations(ctx, strings.TrimPrefix(at, namespace+"/"), &client.Replay{Namespace: namespace, Revocations: others[at]})
		if err != nil {
			stray = append(stray, at+": "+err.Error())
		} else {
			all = append(all, replayed(at, out))
		}
	}
	return all, stray
}
