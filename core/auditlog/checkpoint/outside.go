package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Outside is a file outside the data directory with the newest checkpoint that a node has seen.
type Outside struct {
	path string
	// found is what the file held at the start, nil if there was none.
	found *audit.ClusterCheckpoint
	// stored is the revision of the checkpoint that was last written. Only Store.Run uses it and
	// the following.
	stored uint64
	// noticed says that a rollback was logged.
	noticed bool
}

// OpenOutside reads the checkpoint file of a node in a cluster. The file of another cluster is kept
// under another name.
func OpenOutside(path, cluster string, logger *slog.Logger) (*Outside, error) {
	o := &Outside{path: path}
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return nil, fmt.Errorf("cannot access the directory of audit.checkpoint_file; create or mount it: %w", err)
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		logger.Warn("the checkpoint file does not exist yet, so a rollback before this start cannot be detected", "file", path)
		return o, nil
	}
	text, err := textfile.Read(path)
	if err == nil {
		o.found, err = audit.ParseClusterCheckpoint(text)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the checkpoint file %s: %w; to start without rollback detection once, move the file away", path, err)
	}
	if o.found.Cluster != cluster {
		kept := path + ".of-" + o.found.Cluster
		logger.Warn("the checkpoint file belongs to another cluster and was renamed", "file", kept)
		o.found, err = nil, os.Rename(path, kept)
	}
	return o, err
}

// keepOutside writes the newest checkpoint to the file. The state is known to include the one that
// was there.
func (s *Store) keepOutside() {
	now := s.Host.State()
	if s.Outside == nil || revisionIn(now) == s.Outside.stored {
		return
	}
	c, revision := newest(now)
	if c == nil {
		return
	}
	if err := private.Replace(s.Outside.path, []byte(c.Text())); err != nil {
		s.Host.Node().Alarm("audit-checkpoint-file", fmt.Sprintf("%s cannot write its checkpoint file %s, so a rollback may go undetected: %v", s.Node, s.Outside.path, cause(err)))
		return
	}
	s.Outside.stored = revision
	s.Host.Node().Alarm("audit-checkpoint-file", "")
}

// cause leaves out the name of a temporary file, which would make each alarm a new one.
func cause(err error) error {
	if inner := errors.Unwrap(err); inner != nil {
		return inner
	}
	return err
}
