package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const schedulePath = "sys/snapshots/schedule"

func scheduleCommand() *cobra.Command {
	return group("schedule", "Save the state to archives at an interval", scheduleSet(), scheduleShow(), scheduleDelete())
}

// scheduleView is the schedule as the cluster takes and shows it.
type scheduleView struct {
	Interval      uint64 `json:"interval_seconds"`
	Keep          uint32 `json:"keep"`
	Directory     string `json:"directory,omitempty"`
	Endpoint      string `json:"endpoint,omitempty"`
	Region        string `json:"region,omitempty"`
	Bucket        string `json:"bucket,omitempty"`
	Prefix        string `json:"prefix,omitempty"`
	KeyID         string `json:"access_key_id,omitempty"`
	SecretKey     string `json:"secret_access_key,omitempty"`
	CA            string `json:"ca,omitempty"`
	AllowLoopback bool   `json:"allow_loopback,omitempty"`
}

type archiveView struct {
	Name     string     `json:"name"`
	Created  time.Time  `json:"created"`
	Size     uint64     `json:"size"`
	Node     string     `json:"node"`
	Location string     `json:"location"`
	Expires  *time.Time `json:"expires,omitempty"`
}

type scheduleStatus struct {
	Schedule scheduleView `json:"schedule"`
	Newest   *archiveView `json:"newest,omitempty"`
	Next     time.Time    `json:"next"`
	Failure  string       `json:"failure,omitempty"`
	Due      bool         `json:"due,omitempty"`
}

func scheduleSet() *cobra.Command {
	var v scheduleView
	var every period
	var keyFile, caFile string
	c := &cobra.Command{
		Use: "set", Short: "Save the state at an interval, to a directory or an S3-compatible store", Args: positional(),
		Long: `Save the state at an interval, to a directory or an S3-compatible store. The node that leads makes the archives, the first one at once.

A directory has to exist on each node that can lead, and to be writable for the node. For a bucket the command asks for the secret
key; in scripts that is a line of standard input, or a file.`,
		Example: `  conclave operator snapshot schedule set --every 6h --keep 28
  conclave operator snapshot schedule set --dir /mnt/backup/conclave
  conclave operator snapshot schedule set --endpoint https://s3.eu-central-1.amazonaws.com --region eu-central-1 \
    --bucket acme-backup --prefix conclave/ --key-id AKIAEXAMPLE --secret-key-file s3.key`,
		RunE: func(c *cobra.Command, _ []string) error {
			v.Interval = every.seconds()
			if v.Bucket != "" && !c.Flags().Changed("dir") {
				v.Directory = ""
				if err := v.readKeys(c, keyFile, caFile); err != nil {
					return err
				}
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "write", schedulePath, v); err != nil {
				return err
			}
			status, err := awaitArchive(c, cluster)
			if err != nil {
				return err
			}
			return show(c, status, status.text())
		},
	}
	_ = every.Set("1d")
	f := c.Flags()
	f.Var(&every, "every", "time between two archives")
	f.Uint32Var(&v.Keep, "keep", 14, "how many archives are kept")
	f.StringVar(&v.Directory, "dir", "/var/backups/conclave", "`directory` on the machine of the node that leads")
	f.StringVar(&v.Bucket, "bucket", "", "bucket of an S3-compatible store, instead of a directory")
	f.StringVar(&v.Endpoint, "endpoint", "", "`URL` of the store")
	f.StringVar(&v.Region, "region", "", "region of the bucket")
	f.StringVar(&v.Prefix, "prefix", "", "what the names of the objects begin with")
	f.StringVar(&v.KeyID, "key-id", "", "id of the access key")
	f.StringVar(&keyFile, "secret-key-file", "", "`file` with the secret access key")
	f.StringVar(&caFile, "ca", "", "`file` with the authorities of the store, if the system does not know them")
	f.BoolVar(&v.AllowLoopback, "allow-loopback", false, "the store may be on the nodes themselves")
	return c
}

// readKeys reads what belongs to a bucket and stands in files.
func (v *scheduleView) readKeys(c *cobra.Command, keyFile, caFile string) error {
	if caFile != "" {
		authorities, err := textfile.Read(caFile)
		if err != nil {
			return err
		}
		v.CA = string(authorities)
	}
	var key []byte
	var err error
	if keyFile != "" {
		key, err = textfile.Read(keyFile)
	} else {
		key, err = hiddenOrLine(c, "Secret access key")
	}
	v.SecretKey = string(bytes.TrimSpace(key))
	return err
}

func readSchedule(c *cobra.Command, cluster *client.Client) (s scheduleStatus, err error) {
	output, err := cluster.Call(c.Context(), "read", schedulePath, nil)
	if err == nil {
		err = json.Unmarshal(output, &s)
	}
	return s, err
}

// awaitArchive waits until a new schedule has made an archive, so that a wrong setting is found
// now.
func awaitArchive(c *cobra.Command, cluster *client.Client) (scheduleStatus, error) {
	busy.start("waiting for the first archive")
	limit, _ := c.Flags().GetDuration("timeout")
	for end := time.Now().Add(limit); ; time.Sleep(200 * time.Millisecond) {
		s, err := readSchedule(c, cluster)
		switch {
		case err != nil || !s.Due:
			return s, err
		case s.Failure != "":
			return s, fmt.Errorf("the schedule is set, and its first archive has failed: %s", s.Failure)
		case time.Now().After(end):
			return s, errors.New("the schedule is set, and its first archive is not ready yet; `conclave operator snapshot schedule show` tells of it")
		}
	}
}

func (s scheduleStatus) text() sections {
	v := s.Schedule
	f := facts{{"Every", span.String(time.Duration(v.Interval) * time.Second)}, {"Kept", fmt.Sprint(v.Keep)}}
	if v.Bucket == "" {
		f = append(f, [2]string{"Directory", v.Directory})
	} else {
		f = append(f, [2]string{"Store", v.Endpoint}, [2]string{"Bucket", v.Bucket}, [2]string{"Prefix", v.Prefix}, [2]string{"Key id", v.KeyID})
	}
	if s.Newest == nil {
		f = append(f, [2]string{"Newest archive", "none yet"})
	} else {
		f = append(f, [2]string{"Newest archive", s.Newest.Name}, [2]string{"Made", when(s.Newest.Created)}, [2]string{"Size", bytesText(s.Newest.Size)})
	}
	return sections{append(f, [2]string{"Next", when(s.Next)}, [2]string{"Last failure", s.Failure})}
}

func bytesText(n uint64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%d KiB", (n+1023)>>10)
	}
	return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
}

func scheduleShow() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the schedule, its newest archive, and why the last one has failed", Args: positional(),
		Example: "  conclave operator snapshot schedule show",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			s, err := readSchedule(c, cluster)
			if err != nil {
				return err
			}
			return show(c, s, s.text())
		},
	}
}

func scheduleDelete() *cobra.Command {
	return &cobra.Command{
		Use: "delete", Short: "Make no more archives by schedule; those that there are stay", Args: positional(),
		Example: "  conclave operator snapshot schedule delete",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "delete", schedulePath, nil); err != nil {
				return err
			}
			return show(c, map[string]bool{"deleted": true}, line("No more archives are made. Nobody deletes those that there are but you."))
		},
	}
}

func snapshotList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the archives of the schedule, the newest first", Args: positional(),
		Example: "  conclave operator snapshot list",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			all, err := listArchives(c, cluster)
			if err != nil {
				return err
			}
			if len(all) == 0 {
				return show(c, all, line("There are none. `conclave operator snapshot schedule set` has them made."))
			}
			return show(c, all, archiveTable(all))
		},
	}
}

func archiveTable(all []archiveView) table {
	t := newTable("ARCHIVE", "MADE", "SIZE", "NODE", "LOCATION", "EXPIRES")
	for _, a := range all {
		expires := "never"
		if a.Expires != nil {
			expires = when(*a.Expires)
		}
		t.add(a.Name, when(a.Created), bytesText(a.Size), a.Node, a.Location, expires)
	}
	return t
}

func archiveOf(a *conclavev1.BackupArchive) archiveView {
	v := archiveView{Name: a.GetName(), Created: a.GetCreated().AsTime(), Size: a.GetSize(), Node: a.GetNode(), Location: a.GetLocation()}
	if a.GetExpires() != nil {
		expires := a.GetExpires().AsTime()
		v.Expires = &expires
	}
	return v
}

func listArchives(c *cobra.Command, cluster *client.Client) ([]archiveView, error) {
	output, err := cluster.Call(c.Context(), "read", "sys/snapshots/archives", nil)
	if err != nil {
		return nil, err
	}
	out := struct {
		Archives []archiveView `json:"archives"`
	}{Archives: []archiveView{}}
	err = json.Unmarshal(output, &out)
	return out.Archives, err
}
