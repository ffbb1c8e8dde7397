package snapshot

import (
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

const schedulePath = "sys/snapshots/schedule"

func scheduleCommand() *cobra.Command {
	return cli.Group("schedule", "Manage scheduled snapshots", scheduleSet(), scheduleShow(), scheduleDelete())
}

// scheduleView is the schedule as the cluster takes and shows it.
type scheduleView struct {
	Interval  uint64 `json:"interval_seconds"`
	Keep      uint32 `json:"keep"`
	Directory string `json:"directory,omitempty"`
	storeView
}

type scheduleStatus struct {
	Paused   bool         `json:"paused,omitempty"`
	Schedule scheduleView `json:"schedule"`
	Newest   *View        `json:"newest,omitempty"`
	Next     time.Time    `json:"next"`
	Failure  string       `json:"failure,omitempty"`
	Due      bool         `json:"due,omitempty"`
	Advice   []string     `json:"advice,omitempty"`
	Retained uint32       `json:"retained,omitempty"`
}

func scheduleSet() *cobra.Command {
	var v scheduleView
	var every cli.Duration
	var store storeFlags
	c := &cobra.Command{
		Use: "set", Short: "Schedule snapshots to a directory or an S3-compatible store", Args: cli.Positional(),
		Long: `Schedule snapshots to a directory or an S3-compatible store. This replaces any
existing schedule. The leader saves the first snapshot immediately.

A directory must exist and be writable on every node that can lead. Under
systemd, add it to ReadWritePaths. For a bucket, the command prompts for the
secret key; scripts pass it on standard input or in a file.

If the new schedule would delete existing snapshots sooner, the command asks for
confirmation. Without a terminal, they keep their expiration dates unless you
pass --yes.`,
		Example: `  conclave operator snapshot schedule set --every 6h --keep 28
  conclave operator snapshot schedule set --dir /mnt/backup/conclave
  conclave operator snapshot schedule set --url https://s3.eu-central-1.amazonaws.com --region eu-central-1 \
    --bucket acme-backup --prefix conclave/ --key-id AKIAEXAMPLE --secret-key-file s3.key`,
		RunE: func(c *cobra.Command, _ []string) error {
			if store.Bucket != "" && !c.Flags().Changed("dir") {
				v.Directory = ""
				if err := store.read(c); err != nil {
					return err
				}
			}
			v.Interval, v.storeView = every.Seconds(), store.storeView
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if err := cli.Call(c, "write", schedulePath, v, nil); err != nil {
				return err
			}
			status, err := awaitArchive(c, cluster)
			if err == nil && status.Retained > 0 {
				err = offerPrune(c, cluster, &status)
			}
			if err != nil {
				return err
			}
			return status.show(c)
		},
	}
	_ = every.Set("1d")
	f := c.Flags()
	f.Var(&every, "every", "interval between snapshots")
	f.Uint32Var(&v.Keep, "keep", 14, "number of intervals for which a snapshot is kept")
	f.StringVar(&v.Directory, "dir", "/var/backups/conclave", "`directory` on the leader's machine")
	f.BoolP("yes", "y", false, "apply a shorter retention to existing snapshots without asking")
	store.add(c, "bucket to use instead of a directory")
	return c
}

// offerPrune applies the new schedule to the snapshots of previous ones, if the operator agrees.
func offerPrune(c *cobra.Command, cluster *client.Client, s *scheduleStatus) (err error) {
	what := fmt.Sprintf("The new schedule keeps snapshots for %s. The previous one keeps %d of the existing snapshots longer.",
		span.String(time.Duration(s.Schedule.Interval)*time.Duration(s.Schedule.Keep)*time.Second), s.Retained)
	yes, _ := c.Flags().GetBool("yes")
	switch {
	case yes:
	case cli.MayAsk(c):
		yes, err = cli.AskYesNo(c, what+"\nDelete them according to the new schedule, the older ones immediately?")
	default:
		cli.Warn(c, what+" They keep their expiration dates; add --yes to delete them according to the new schedule.")
	}
	if yes {
		s.Retained = 0
		_, err = cluster.Call(c.Context(), "write", "sys/snapshots/prune", nil)
	}
	return err
}

func readSchedule(c *cobra.Command, cluster *client.Client) (s scheduleStatus, err error) {
	err = cli.Request(c.Context(), cluster, "read", schedulePath, nil, &s)
	return s, err
}

// awaitArchive waits until a new schedule has made an archive, so that a wrong setting is found
// now.
func awaitArchive(c *cobra.Command, cluster *client.Client) (scheduleStatus, error) {
	cli.Spinner.Start("waiting for the first snapshot")
	limit, _ := c.Flags().GetDuration("timeout")
	var set time.Time // the cluster's time just after the schedule was set
	for end := time.Now().Add(limit); ; time.Sleep(200 * time.Millisecond) {
		s, err := readSchedule(c, cluster)
		if set.IsZero() {
			set = s.Next
		}
		switch {
		// If saving takes longer than the interval, a snapshot is always due.
		case err != nil || !s.Due || s.Newest != nil && s.Newest.Created.After(set):
			return s, err
		case s.Failure != "":
			return s, fmt.Errorf("the schedule is set, but its first snapshot failed: %s\nIt has replaced any previous schedule, so no snapshots are saved until you fix the cause or run `schedule set` with working settings", s.Failure)
		case time.Now().After(end):
			return s, errors.New("the schedule is set, but its first snapshot is not ready yet; check with `conclave operator snapshot schedule show`")
		}
	}
}

func (s scheduleStatus) show(c *cobra.Command) error {
	for _, advice := range s.Advice {
		cli.Warn(c, advice)
	}
	return cli.Show(c, s, s.text())
}

func (s scheduleStatus) text() cli.Sections {
	v := s.Schedule
	f := cli.Facts{{"Every", span.String(time.Duration(v.Interval) * time.Second)}, {"Kept", fmt.Sprint(v.Keep)}}
	if s.Retained > 0 {
		f = append(f, [2]string{"Kept longer", fmt.Sprintf("%d from a previous schedule", s.Retained)})
	}
	if v.Bucket == "" {
		f = append(f, [2]string{"Directory", v.Directory})
	} else {
		f = append(f, [2]string{"Store", v.Endpoint}, [2]string{"Bucket", v.Bucket}, [2]string{"Prefix", v.Prefix}, [2]string{"Key ID", v.KeyID})
	}
	if s.Paused {
		return cli.Sections{append(f, [2]string{"Next", "paused until `conclave operator confirm`"})}
	}
	if s.Newest == nil {
		f = append(f, [2]string{"Latest snapshot", "none yet"})
	} else {
		f = append(f, [2]string{"Latest snapshot", s.Newest.Name}, [2]string{"Created", cli.FormatTime(s.Newest.Created)}, [2]string{"Size", humanize.IBytes(s.Newest.Size)})
	}
	return cli.Sections{append(f, [2]string{"Next", cli.FormatTime(s.Next)}, [2]string{"Last failure", s.Failure})}
}

func scheduleShow() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the schedule, its latest snapshot and its last failure", Args: cli.Positional(),
		Example: "  conclave operator snapshot schedule show",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			s, err := readSchedule(c, cluster)
			if err != nil {
				return err
			}
			return s.show(c)
		}),
	}
}

func scheduleDelete() *cobra.Command {
	return &cobra.Command{
		Use: "delete", Short: "Delete the schedule and keep existing snapshots", Args: cli.Positional(),
		Example: "  conclave operator snapshot schedule delete",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cli.Call(c, "delete", schedulePath, nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"deleted": true}, cli.Line("Deleted the snapshot schedule. Existing snapshots are kept until you delete them."))
		},
	}
}
