//go:build linux

package adopt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/exposure"
)

// maxRecorded is the limit of a text in a server's record.
const maxRecorded = 4096

// lacksPermission reports whether a request was denied for another reason than a break-glass order.
func lacksPermission(err error) bool {
	return errors.Is(err, client.ErrDenied) && !errors.Is(err, client.ErrBreakGlassOrder)
}

// readRecords adds the servers that the cluster has records of.
func (h *Host) readRecords(ctx context.Context, s *secret) error {
	r, err := h.Cluster.App(h.app()).Servers(ctx, s.dataPath())
	if err != nil {
		return fmt.Errorf("cannot read the servers of %s: %w", s.location, err)
	}
	delete(s.custom, exposure.RecordedServers)
	for _, x := range r.Servers {
		s.custom[serverPrefix+x.Id] = x.Secrets[0].Files
	}
	s.records = r.Servers
	return nil
}

// recordOf returns nil for a server that has only metadata.
func (s *secret) recordOf(serial string) *conclavev1.AppServer {
	if i := slices.IndexFunc(s.records, func(x *conclavev1.AppServer) bool { return x.Id == serial }); i >= 0 {
		return s.records[i]
	}
	return nil
}

// writeRecord reports this server with its own identity.
func (h *Host) writeRecord(ctx context.Context) error {
	in := &conclavev1.ReportServerRequest{Host: h.name}
	for _, at := range h.journal.Registered {
		var x server
		if text := h.self(at, maxRecorded); json.Unmarshal([]byte(text), &x) == nil {
			in.Secrets = append(in.Secrets, &conclavev1.ServerSecret{Path: at.dataPath(), Blocker: strings.Join(strings.Fields(x.Blocker), " "), Files: text})
		}
	}
	if len(h.journal.Files) == 0 && !h.AsServer { // the last undo must work without a valid identity
		_, err := h.Cluster.Call(ctx, "delete", "sys/apps/"+h.app()+"/servers/"+h.journal.Serial, nil)
		if errors.Is(err, client.ErrNotFound) { // the undo is repeated
			return nil
		} else if !lacksPermission(err) {
			return err
		}
	}
	own, err := h.ownClient()
	if err != nil {
		return err
	}
	defer own.Close()
	for _, in.Replaces = range append([]string{""}, h.journal.Former...) {
		if err := own.App(h.app()).ReportServer(ctx, in); err != nil {
			return err
		}
	}
	return nil
}

// failedRestart describes a server that failed with the current version, or returns "". A server
// that has since got a new version of another changed secret will try again.
func (s *secret) failedRestart(changed []*secret) string {
	for _, x := range s.records {
		hasFailed := x.Holding || x.Result == string(client.TurnAlreadyFailing) && s.account != nil
		isNewer := func(c *secret) bool { return c.recordOf(x.Id) != nil && x.Finished.AsTime().Before(c.created) }
		isOutdated := isNewer(s) || slices.ContainsFunc(changed, isNewer)
		if hasFailed && !x.Restarting && !isOutdated {
			return x.Host + ": " + cmp.Or(x.Detail, "the restart failed")
		}
	}
	return ""
}

// restarted returns the servers that have reported a success since the current version was stored.
func (s *secret) restarted() (ids []string) {
	for _, x := range s.records {
		if x.Result == string(client.TurnOK) && !x.Finished.AsTime().Before(s.created) {
			ids = append(ids, x.Id)
		}
	}
	return ids
}

func (s *secret) isRestarting() bool {
	return slices.ContainsFunc(s.records, (*conclavev1.AppServer).GetRestarting)
}
