package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// lostWrites is what audit logs show of the period that a cluster has lost.
type lostWrites struct {
	loss *conclavev1.LostWrites
	// changes are by withdrawal.Key, and open has the records whose counterpart has not been read.
	changes map[string]*lostChange
	open    map[[2]string]*audit.Record
	// undone are the orders that were lifted.
	undone map[string]bool
	logs   map[string]*nodeLog
	paths  lostPaths
}

type lostChange struct {
	*conclavev1.SnapshotChange
	time time.Time
	// orders are those that made the change, with "" for a request.
	orders []string
}

type nodeLog struct {
	oldest, newest time.Time
	reports        []audit.Report
	// hasCheckpoint says that the log has the checkpoint whose loss revealed a rollback.
	hasCheckpoint bool
	// hasLostEntry says that the log has a write or a checkpoint that the cluster has lost.
	hasLostEntry bool
	// early are the changes that are lost by their revision, although their time is before the lost
	// period. The node's clock was behind, or they are of an earlier timeline.
	early []loggedWrite
}

// loggedWrite is a lost request or event.
type loggedWrite struct {
	changes []*conclavev1.SnapshotChange
	time    time.Time
	order   string
	path    *lostPath
}

func writeOfEvent(r *audit.Record) loggedWrite {
	return loggedWrite{changesOfEvent(r), r.Time, r.Field("order"), pathOfEvent(r)}
}

// clockMargin allows for the clocks of different nodes where revisions decide.
const clockMargin = time.Minute

// readLost reads audit logs or exports. Of a damaged log, it uses what can be read.
func readLost(paths []string, loss *conclavev1.LostWrites) (*lostWrites, error) {
	l := &lostWrites{
		loss: loss, changes: map[string]*lostChange{}, open: map[[2]string]*audit.Record{},
		undone: map[string]bool{}, logs: map[string]*nodeLog{}, paths: lostPaths{},
	}
	for _, node := range loss.Nodes {
		l.log(node)
	}
	defer cli.Spinner.Stop()
	for _, path := range paths {
		cli.Spinner.Start("Reading " + path)
		if err := l.read(path); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	for key, r := range l.open {
		l.addAlone(l.log(key[0]), r)
	}
	for _, log := range l.logs {
		for _, e := range log.early {
			l.keep(e)
		}
	}
	return l, nil
}

// read ignores what a cluster logged after it was restored from a snapshot. Its nodes can have the
// IDs of former nodes, whose logs would then appear to cover the whole lost period.
func (l *lostWrites) read(path string) error {
	former, restored := map[string]bool{}, map[string]bool{}
	var restore time.Time
	if l.loss.FromSnapshot {
		restore = l.loss.Until.AsTime()
	}
	reports, err := audit.ReadAnyAsOf(path, restore, func(cluster, node string, r *audit.Record) error {
		if l.loss.FromSnapshot && r.Time.After(restore) {
			restored[node] = true
			return nil
		}
		former[node] = true
		return l.add(cluster, node, r)
	})
	for _, r := range reports {
		if former[r.Node] || !restored[r.Node] {
			log := l.log(cmp.Or(r.Node, "unknown"))
			log.reports = append(log.reports, r)
		}
	}
	return err
}

func (l *lostWrites) log(node string) *nodeLog {
	if l.logs[node] == nil {
		l.logs[node] = new(nodeLog)
	}
	return l.logs[node]
}

func (l *lostWrites) add(cluster, node string, r *audit.Record) error {
	// A snapshot can be of the follower, and the log of its primary.
	if cluster != "" && cluster != l.loss.Cluster && l.loss.Cause != withdrawal.Restore {
		return fmt.Errorf("this is an audit log of the cluster %s; pass those of %s, which accepted the lost writes", cli.Printable(cluster), l.loss.Cluster)
	}
	// Only the other cluster's writes are lost after Until, and an export does not tell them apart.
	own := withdrawal.InOwnCluster(l.loss)
	later := l.loss.Until != nil && r.Time.After(l.loss.Until.AsTime()) && (own || cluster != l.loss.Cluster)
	if later && !own {
		return nil
	}
	if !l.hasComparableRevision(cluster, r) {
		r.Revision = ""
	}
	log := l.log(node)
	if log.oldest.IsZero() || r.Time.Before(log.oldest) {
		log.oldest = r.Time
	}
	if r.Time.After(log.newest) {
		log.newest = r.Time
	}
	switch since := l.loss.Since.AsTime(); {
	case later:
	case r.Kind == audit.Event && r.Path == withdrawal.OrderUndone:
		l.undone[r.Field("order")] = true
	case r.Kind == audit.Event && r.Path == withdrawal.OrderWithdrew && l.loss.Cause == withdrawal.Restore: // it loses earlier orders too
		l.keep(writeOfEvent(r))
	case r.Kind == audit.Event && r.Time.Before(since) && len(log.early) > 0 && r.Path != audit.CheckpointPath:
		log.early = append(log.early, writeOfEvent(r))
	case r.Time.Before(since.Add(-clockMargin)) && (l.loss.Revision == 0 || r.Kind == audit.Event && len(log.early) == 0):
	case r.Kind == audit.Event && r.Path == audit.CheckpointPath:
		l.addCheckpoint(log, r)
	case r.Kind == audit.Event && !r.Time.Before(since):
		l.keep(writeOfEvent(r))
	case r.Identity.Kind == "node": // nodes repeat their own requests, such as for a certificate
	case (r.Kind == audit.Request || r.Kind == audit.Response) && slices.Contains([]string{"write", "patch", "delete"}, r.Verb):
		l.pair([2]string{node, r.ID}, r)
	}
	return nil
}

// hasComparableRevision is false if a restore's log is of another cluster than its snapshot. An
// export names no cluster, and its early records can be those of a predecessor.
func (l *lostWrites) hasComparableRevision(cluster string, r *audit.Record) bool {
	if l.loss.Cause != withdrawal.Restore || cluster == l.loss.Cluster {
		return true
	}
	return cluster == "" && !r.Time.Before(l.loss.Since.AsTime().Add(-clockMargin))
}

// addCheckpoint learns which other logs exist.
func (l *lostWrites) addCheckpoint(log *nodeLog, r *audit.Record) {
	c, err := audit.ParseClusterCheckpoint([]byte(r.Field("checkpoint")))
	if err != nil {
		return
	}
	log.hasCheckpoint = log.hasCheckpoint || c.Time.Equal(l.loss.Checkpoint.AsTime())
	log.hasLostEntry = log.hasLostEntry || c.Time.After(l.loss.Since.AsTime())
	for _, h := range c.Heads {
		l.log(h.Node)
	}
}

func (l *lostWrites) pair(key [2]string, r *audit.Record) {
	other, log := l.open[key], l.log(key[0])
	delete(l.open, key)
	switch {
	case other == nil:
		l.open[key] = r
	case other.Kind == r.Kind: // of two attempts
		l.addAlone(log, other)
		l.open[key] = r
	case r.Kind == audit.Response:
		l.addRequest(log, other, r)
	default:
		l.addRequest(log, r, other)
	}
}

// addAlone assumes that a request without a response took effect.
func (l *lostWrites) addAlone(log *nodeLog, r *audit.Record) {
	if r.Kind == audit.Request {
		l.addRequest(log, r, &audit.Record{Time: r.Time})
		return
	}
	request := *r
	request.Fields = r.Input
	l.addRequest(log, &request, r)
}

func (l *lostWrites) addRequest(log *nodeLog, request, response *audit.Record) {
	since := l.loss.Since.AsTime()
	lost := !response.Time.Before(since)
	// A later request is lost despite its revision: the surviving log can end with entries that
	// another leader had replaced.
	revision, _ := strconv.ParseUint(response.Revision, 10, 64)
	if revision != 0 && l.loss.Revision != 0 {
		onlyCommitted := l.loss.Cause == withdrawal.Promotion || l.loss.Cause == withdrawal.Restore || l.loss.FromSnapshot
		lost = revision > l.loss.Revision || request.Time.After(since) && !onlyCommitted || request.Time.After(since.Add(clockMargin))
		if !lost { // the cluster has this write, so the higher revisions before it were lost earlier
			log.early = slices.DeleteFunc(log.early, func(e loggedWrite) bool { return e.time.Before(request.Time) })
		}
	}
	if lost && revision > l.loss.Revision && tookEffect(response) {
		log.hasLostEntry = true
	}
	switch {
	case !lost || !tookEffect(response):
	case response.Time.Before(since.Add(-clockMargin)):
		log.early = append(log.early, loggedWrite{changesOf(request, response), response.Time, "", pathOf(request)})
	default:
		l.keep(loggedWrite{changesOf(request, response), request.Time, "", pathOf(request)})
	}
}

func (l *lostWrites) keep(w loggedWrite) {
	at, order := w.time, w.order
	l.paths.add(w.path, at)
	for _, c := range w.changes {
		if l.loss.Cause == withdrawal.Restore && notRestored.MatchString(c.Path) {
			continue
		}
		key := withdrawal.Key(c)
		if l.changes[key] == nil {
			l.changes[key] = &lostChange{SnapshotChange: c, time: at}
		}
		known := l.changes[key]
		if at.After(known.Time.AsTime()) {
			known.Time = timestamppb.New(at)
		}
		if !slices.Contains(known.orders, order) {
			known.orders = append(known.orders, order)
		}
	}
}

// Changes returns the changes in their original order.
func (l *lostWrites) Changes() (all []*conclavev1.SnapshotChange) {
	for _, c := range slices.SortedFunc(maps.Values(l.changes), func(a, b *lostChange) int { return a.time.Compare(b.time) }) {
		lifted := c.Fields["disabled"] != "" && !slices.ContainsFunc(c.orders, func(order string) bool { return !l.undone[order] })
		if !lifted {
			all = append(all, c.SnapshotChange)
		}
	}
	return all
}

// Logs describes the logs that were read, and those that they mention.
func (l *lostWrites) Logs() (all []*conclavev1.ReplayedLog) {
	for _, node := range slices.Sorted(maps.Keys(l.logs)) {
		read := l.logs[node]
		log := &conclavev1.ReplayedLog{Node: node, Gap: l.gapOf(node, read)}
		// A log that was rolled back continues in the new timeline, so its end says nothing.
		if !read.newest.IsZero() && l.signOfRollback(read) == "" {
			log.Ends = timestamppb.New(read.newest)
		}
		all = append(all, log)
	}
	return all
}

// areIntact reports whether no node's best log is missing, or known to lack a write.
func areIntact(logs []*conclavev1.ReplayedLog) bool {
	best := map[string]*conclavev1.ReplayedLog{}
	for _, log := range logs {
		if withdrawal.Supersedes(log, best[log.Node]) {
			best[log.Node] = log
		}
	}
	return !slices.ContainsFunc(logs, func(log *conclavev1.ReplayedLog) bool { return best[log.Node].Ends == nil || best[log.Node].Gap != "" })
}

func (l *lostWrites) gapOf(node string, log *nodeLog) string {
	slices.SortFunc(log.reports, func(a, b audit.Report) int { return cmp.Compare(a.First, b.First) })
	next := uint64(0)
	for i, r := range log.reports {
		switch {
		case r.Bad != nil:
			return fmt.Sprintf("is damaged at record %d (%s)", r.Bad.Record, r.Bad.Reason)
		case i == 0 && r.First > 0 && log.oldest.After(l.loss.Since.AsTime()),
			// Record 0 can be that of a node that replaced it, as in an earlier attempt to restore.
			l.loss.FromSnapshot && slices.Contains(l.loss.Nodes, node) && log.oldest.After(l.loss.Since.AsTime().Add(clockMargin)):
			return "begins only at " + span.Date(log.oldest)
		case i > 0 && r.First > next:
			return fmt.Sprintf("lacks the records %d to %d", next, r.First-1)
		}
		next = max(next, r.Next)
	}
	switch {
	case log.newest.IsZero() && len(log.reports) > 0:
		return "has no records of that period"
	case log.newest.IsZero():
		return ""
	}
	if sign := l.signOfRollback(log); sign != "" {
		return sign
	}
	if len(log.early) == 0 && log.newest.Before(l.loss.Since.AsTime().Add(-clockMargin)) { // an old copy, or an idle node
		return "ends at " + span.Date(log.newest) + ", before the lost writes"
	}
	return ""
}

// signOfRollback says why a log may have been rolled back together with the cluster, or returns "".
// A rollback without a lost checkpoint was found by comparing the nodes' histories.
func (l *lostWrites) signOfRollback(log *nodeLog) string {
	switch {
	case l.loss.Checkpoint != nil && !log.hasCheckpoint:
		return "lacks the lost checkpoint, and was probably rolled back too"
	case l.loss.Checkpoint == nil && l.loss.Cause == withdrawal.Rollback && !log.hasLostEntry:
		return "has no write or checkpoint of the discarded history, and may have been restored too"
	}
	return ""
}

// addLostWrites adds to a restore what the audit logs show after its snapshot.
func addLostWrites(request *conclavev1.RestoreSnapshotRequest, paths []string, snapshot string) (lostPaths, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	file, err := scanFile(snapshot)
	if err != nil {
		return nil, err
	}
	lost, err := readLost(paths, file.Loss())
	if err != nil {
		return nil, err
	}
	request.Changes = lost.Changes()
	request.Logs = lost.Logs()
	if !slices.ContainsFunc(request.Logs, func(l *conclavev1.ReplayedLog) bool { return l.Ends.GetSeconds() >= file.Made.Unix() }) {
		return nil, errors.New("the audit logs end before the snapshot was saved; pass the logs of all nodes of the old cluster")
	}
	return lost.paths, nil
}
