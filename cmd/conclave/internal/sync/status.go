package sync

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// failingFor is how long a command waits for a sync that fails without progress.
	failingFor = 15 * time.Second
	// maxShown is how many troubled copies a status lists.
	maxShown = 20
)

var polls = backoff.Pauses{First: 100 * time.Millisecond, Max: 2 * time.Second}

func listCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List syncs and their state", Args: cli.Positional(), Example: "  conclave sync list",
		RunE: connected(func(c invocation, _ string) error { return c.showAll() }),
	}
}

func showCommand() *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use: "show NAME", Short: "Show the state of a sync", Args: cli.Positional("NAME"), Example: "  conclave sync show aws-prod --wait",
		RunE: connected(func(c invocation, name string) error { return c.showStatus(name, wait) }),
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait for pending copies, and exit with code 2 unless all are current")
	return c
}

func (c invocation) status(name string) (*conclavev1.SyncStatus, error) {
	out := new(conclavev1.SyncStatus)
	return out, cli.Call(c.Command, "read", syncsPath+"/"+name, nil, out)
}

// await returns the status once the sync has nothing left to do, or keeps failing.
func (c invocation) await(name string) (*conclavev1.SyncStatus, error) {
	fewest, since := uint32(math.MaxUint32), time.Now()
	for attempt := 1; ; attempt++ {
		s, err := c.status(name)
		if err != nil {
			return nil, err
		}
		open := s.Copies["pending"] + s.Copies["failed"]
		if open < fewest || s.Copies["failed"] == 0 {
			fewest, since = open, time.Now()
		}
		working := s.State == "removing" || s.State == "syncing" || s.State == "degraded" && (open > 0 || s.Checked == nil)
		if !working || time.Since(since) > failingFor {
			return s, nil
		}
		if !sleep.For(c.Context(), polls.After(attempt)) {
			return nil, c.Context().Err()
		}
	}
}

func (c invocation) showStatus(name string, wait bool) error {
	read := c.status
	if wait {
		read = c.await
	}
	s, err := read(name)
	if err != nil {
		return err
	}
	text := cli.Sections{cli.Facts{
		{"Sync", s.Name},
		{"State", s.State},
		{"Reason", s.Detail},
		{"Path", s.Sync.Path},
		{"Environment", s.Sync.Environment},
		{"Store", s.Sync.Destination.Store + " " + s.Location},
		{"Copies", countsText(s.Copies)},
		{"Author", s.WrittenBy},
		{"Checked", timeText(s.Checked)},
		{"Token issuer", s.Issuer},
		{"Token subject", s.Subject},
	}}
	if s.State == "degraded" || s.State == "removing" {
		text = append(text, c.troubles(name))
	}
	switch {
	case s.State == "paused":
		text = append(text, cli.Linef("Run `conclave sync resume %s` to continue.", advice.Quote(s.Name)))
	case s.State == "degraded" && s.Copies["drifted"] > 0:
		text = append(text, cli.Linef("Run `conclave sync check %s --repair` to overwrite the drifted copies.", advice.Quote(s.Name)))
	}
	if len(s.NotCovered) > 0 {
		text = append(text, cli.Line(strings.Join(s.NotCovered, "\n")))
	}
	if err := cli.ShowMessage(c.Command, s, text); err != nil || !wait || s.State == "current" {
		return err
	}
	return cli.ExitCode(2)
}

func (c invocation) troubles(name string) fmt.Stringer {
	all, err := c.copies(&conclavev1.SecretCopiesRequest{Sync: name})
	if err != nil {
		return cli.Linef("The copies cannot be listed: %v", err)
	}
	all = slices.DeleteFunc(all, func(x *conclavev1.SecretCopy) bool { return x.State == "current" || x.State == "pending" })
	t := cli.NewTable("SECRET", "NAME IN THE STORE", "STATE", "DETAIL")
	for _, x := range all[:min(len(all), maxShown)] {
		t.Add(x.Path, x.Name, x.State, x.Detail)
	}
	if len(all) > maxShown {
		return cli.Sections{t, cli.Linef("Run `conclave sync copies --sync %s` for %d more.", advice.Quote(name), len(all)-maxShown)}
	}
	return t
}

func (c invocation) showAll() error {
	names := new(conclavev1.NameList)
	if err := cli.Call(c.Command, "list", syncsPath, nil, names); err != nil {
		return err
	}
	all, t := []json.RawMessage{}, cli.NewTable("NAME", "STATE", "PATH", "ENVIRONMENT", "STORE", "COPIES")
	for _, name := range names.Keys {
		s, err := c.status(name)
		if errors.Is(err, client.ErrNotFound) {
			continue // removed meanwhile
		}
		if err != nil {
			return err
		}
		encoded, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(s)
		if err != nil {
			return err
		}
		all = append(all, encoded)
		t.Add(s.Name, s.State, s.Sync.Path, s.Sync.Environment, s.Sync.Destination.Store+" "+s.Location, countsText(s.Copies))
	}
	return cli.Show(c.Command, all, t.Or(cli.Line("No syncs found. Run `conclave sync create` to create one.")))
}

func timeText(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return cli.FormatTime(t.AsTime())
}
