package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/server/machine"
)

// evictLogs makes the node read its logs from the disk instead of the page cache. After a failed
// sync, Linux keeps showing the data that it has lost, and never writes it again. The node exits
// then, but its next process would build on that data, and the next reboot would leave a hole.
func evictLogs(m machine.Machine, dataDir string) error {
	if inject.Off("evict-logs") {
		return nil
	}
	logs := []string{"raft/raft.db", "raft/raft.journal"}
	if segments, _ := fs.Glob(os.DirFS(dataDir), "audit/[0-9]*.jsonl"); len(segments) > 0 {
		logs = append(logs, slices.Max(segments)) // each was synced before the next began
	}
	for _, name := range logs {
		if err := evictFile(m, filepath.Join(dataDir, name)); err != nil {
			return fmt.Errorf("cannot sync a log of this node; check its disk: %w", err)
		}
	}
	return nil
}

// evictFile leaves a missing or irregular file to the log, which explains it.
func evictFile(m machine.Machine, path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = f.Sync(); err == nil {
		m.Evict(f)
	}
	return errors.Join(err, f.Close())
}
