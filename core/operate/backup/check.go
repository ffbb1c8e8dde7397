package backup

import (
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/bucket"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxInterval = 366 * 24 * time.Hour
	// maxKeep bounds the record, which is written with each archive.
	maxKeep = 1000
)

// Check validates a schedule.
func Check(c *conclavev1.BackupSchedule) error {
	switch {
	case c.IntervalSeconds == 0 || c.IntervalSeconds > uint64(maxInterval/time.Second):
		return fault.New(fault.Invalid, "interval_seconds must be between one second and one year")
	case c.Keep == 0 || c.Keep > maxKeep:
		return fault.New(fault.Invalid, "keep, the number of snapshots to retain, must be between 1 and %d", maxKeep)
	case (c.Directory == "") == (c.Bucket == ""):
		return fault.New(fault.Invalid, "specify either a directory or a bucket for the snapshots")
	case c.Directory != "":
		return checkDirectory(c)
	}
	return checkBucket(c)
}

func checkDirectory(c *conclavev1.BackupSchedule) error {
	if c.Endpoint+c.Region+c.Prefix+c.AccessKeyId+c.SecretAccessKey+c.SessionToken+c.Ca != "" || c.AllowLoopback {
		return fault.New(fault.Invalid, "bucket settings cannot be combined with a directory")
	}
	if !filepath.IsAbs(c.Directory) || filepath.Clean(c.Directory) != c.Directory {
		return fault.New(fault.Invalid, "the directory must be an absolute path without '..' or a trailing slash")
	}
	return engine.CheckLine("the directory", c.Directory, 1024)
}

func checkBucket(c *conclavev1.BackupSchedule) error {
	if err := s3utils.CheckValidBucketNameStrict(c.Bucket); err != nil {
		return fault.Wrap(err, fault.Invalid, "a bucket name must have 3 to 63 lowercase letters, digits, dots and hyphens")
	}
	if c.AccessKeyId == "" || c.SecretAccessKey == "" {
		return fault.New(fault.Invalid, "a bucket needs access_key_id and secret_access_key")
	}
	for _, f := range []struct{ what, value string }{
		{"the region", c.Region}, {"the prefix", c.Prefix}, {"access_key_id", c.AccessKeyId}, {"secret_access_key", c.SecretAccessKey},
	} {
		if err := engine.CheckLine(f.what, f.value, 512); err != nil {
			return err
		}
	}
	if err := engine.CheckLine("session_token", c.SessionToken, 8192); err != nil {
		return err
	}
	_, err := bucket.New(c)
	return err
}
