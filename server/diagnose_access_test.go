package server

import (
	"io/fs"
	"strings"
	"testing"
)

func TestDiagnoseWithoutAccessDoesNotAssumeAStoppedServer(t *testing.T) {
	t.Parallel()
	d := &diagnosis{cfg: &Config{Advertise: "127.0.0.1"}, unreadable: fs.ErrPermission}
	var f findings
	d.checkPorts(t.Context(), &f)
	d.checkClock(t.Context(), &f)
	for _, found := range f.all[:2] {
		if found.Result != Skipped || !strings.Contains(found.Detail, "as its user") {
			t.Errorf("got %+v", found)
		}
	}
}
