package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

// auditSettings are the checked values of the audit block.
type auditSettings struct {
	retention      audit.Retention
	interval       time.Duration
	checkpointFile string
}

const (
	leastAuditSize = 8 << 20
	// tidyEvery is the pause between two applications of the retention policy.
	tidyEvery = 10 * time.Second
)

func (a *Audit) check(dataDir string) (s auditSettings, problems []error) {
	if a == nil {
		return s, nil
	}
	s = auditSettings{retention: audit.Retention{Compress: a.Compress, DeleteUndelivered: a.DeleteUndelivered}, checkpointFile: a.CheckpointFile}
	var ok bool
	if s.retention.MaxAge, ok = span.Parse(cmp.Or(a.MaxAge, "0")); !ok || a.MaxAge != "" && s.retention.MaxAge < 24*time.Hour {
		problems = append(problems, errors.New(`audit.max_age must be a duration of at least 1d, such as "400d"`))
	}
	size, err := humanize.ParseBytes(cmp.Or(a.MaxSize, "0"))
	if s.retention.MaxBytes = int64(size); err != nil || a.MaxSize != "" && s.retention.MaxBytes < leastAuditSize {
		problems = append(problems, errors.New(`audit.max_size must be a size of at least 8MiB, such as "50GiB"`))
	}
	if a.DeleteUndelivered && a.MaxSize == "" {
		problems = append(problems, errors.New("audit.delete_undelivered requires audit.max_size"))
	}
	if s.interval, ok = span.Parse(cmp.Or(a.CheckpointInterval, "1m")); !ok || s.interval < time.Second || s.interval > time.Hour {
		problems = append(problems, errors.New(`audit.checkpoint_interval must be a duration from 1s to 1h, such as "1m"`))
	}
	if inside, err := filepath.Rel(dataDir, a.CheckpointFile); a.CheckpointFile != "" && (!filepath.IsAbs(a.CheckpointFile) || err == nil && filepath.IsLocal(inside)) {
		problems = append(problems, errors.New("audit.checkpoint_file must be an absolute path outside data_dir, on storage that is not restored with it"))
	}
	return s, problems
}

// segmentBytes lets retention delete at most an eighth of the log at a time. It is 0 for the
// default.
func (s *auditSettings) segmentBytes() int64 {
	if eighth := s.retention.MaxBytes / 8; eighth < 128<<20 {
		return eighth
	}
	return 0
}

// checkpointOptions reads the checkpoint file, if the node has one.
func (n *node) checkpointOptions() (o checkpoint.Options, err error) {
	o.LastEntryBefore = func(t time.Time) (uint64, time.Time) { return n.cluster.LastEntry(t.After) }
	if o.Interval = n.cfg.audit.interval; n.cfg.audit.checkpointFile != "" {
		o.Outside, err = checkpoint.OpenOutside(n.cfg.audit.checkpointFile, n.identity.Cluster, n.logger)
	}
	return o, err
}

// tidyAudit indexes, compresses and deletes old audit log files until ctx ends.
func (n *node) tidyAudit(ctx context.Context) error {
	retention := n.cfg.audit.retention
	retention.Needed = n.audit.Needed
	retention.Now = func() time.Time {
		if !n.cluster.KnowsTime() {
			return time.Time{}
		}
		return state.ClockOf(n.state.State()).Verified(n.cluster.Now())
	}
	for sleep.About(ctx, tidyEvery) {
		alarm := ""
		if err := n.audit.Tidy(ctx, retention); err != nil && ctx.Err() == nil {
			alarm = fmt.Sprintf("%s cannot compress, index or delete old audit log files: %v", n.identity.ID, err)
		}
		n.cluster.Alarm("audit-retention", alarm)
		begins := n.audit.ShortenedTo(retention)
		n.auditShortened.Store(&begins)
	}
	return nil
}
