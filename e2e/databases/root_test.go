//go:build accept && linux

package databases

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A follower forwards the rotation and saves the snapshot, and the leader has the alarm.
func TestRotateRootWithoutASchedule(t *testing.T) {
	t.Parallel()
	redis := dbtest.Redis(t)
	c := harness.Start(t, harness.Options{Profile: harness.Production})
	k := c.GRPC()
	k.Must(t, "write", "sys/mounts/database", map[string]string{"type": "database"})
	k.Must(t, "write", "database/config/cache", map[string]any{"plugin_name": "redis", "owner": "shop", "environment": "prod", "host": redis.Host, "port": redis.Port, "username": redis.User, "password": redis.Password})
	follower := c.Others(c.Leader())[0]
	if r := c.HTTP(follower).Must(t, "write", "database/rotate-root/cache", nil); r.Status != http.StatusOK || !strings.Contains(string(r.Body), "snapshot save") {
		t.Fatalf("%d: %s", r.Status, r.Body)
	}
	if _, err := redis.Login(redis.User, redis.Password); err == nil {
		t.Error("the former password still works")
	}
	alarm := func(want bool) error {
		leader := c.Client(c.Leader())
		defer leader.Close()
		status, err := leader.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
		if all := strings.Join(status.GetAlarms(), "\n"); err == nil && strings.Contains(all, "no snapshot holds") != want {
			err = fmt.Errorf("the alarms are %q", all)
		}
		return err
	}
	testwait.Eventually(t, func() error { return alarm(true) })
	stream, err := c.Client(follower).Sys().SaveSnapshot(t.Context(), new(conclavev1.SaveSnapshotRequest))
	for err == nil {
		_, err = stream.Recv()
	}
	if err != io.EOF {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error { return alarm(false) })
}
