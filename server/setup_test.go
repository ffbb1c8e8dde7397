//go:build linux

package server

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/transport/status"
)

// The address of a socket has room for 107 bytes, and the folder's name was part of it.
func TestSetupInALongFolder(t *testing.T) {
	t.Parallel()
	s := &setup{machine: thisMachine{}, cfg: &Config{DataDir: filepath.Join(t.TempDir(), strings.Repeat("long", 50))}, logger: slog.New(slog.DiscardHandler)}
	if err := os.Mkdir(s.cfg.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	stop, err := s.serve()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	conn, err := socket.Client(filepath.Join(s.cfg.DataDir, SetupSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = conclavev1.NewSetupClient(conn).ConfirmInit(t.Context(), new(conclavev1.ConfirmInitRequest))
	if err = status.Fault(err); !fault.Is(err, fault.Precondition) {
		t.Errorf("the answer is %v", err)
	}
}

// The mask for new files belongs to the whole process. Other nodes in it, and its tests, make
// folders meanwhile.
func TestSetupLeavesTheUmaskAlone(t *testing.T) {
	s := &setup{machine: thisMachine{}, cfg: &Config{DataDir: t.TempDir()}, logger: slog.New(slog.DiscardHandler)}
	other, done := t.TempDir(), make(chan struct{})
	go func() {
		defer close(done)
		for range 100 {
			stop, err := s.serve()
			if err != nil {
				t.Error(err)
				return
			}
			stop()
		}
	}()
	for i := 0; ; i++ {
		select {
		case <-done:
			return
		default:
		}
		dir := filepath.Join(other, strconv.Itoa(i))
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(dir); err != nil || info.Mode() != fs.ModeDir|0o700 {
			t.Fatalf("a new folder has the mode %v, %v", info.Mode(), err)
		}
	}
}
