package run

import (
	"os"
	"path/filepath"
	_ "unsafe" // for go:linkname
)

// Wine 8 lacks POSIX deletion, and reports that with an error that Go does not expect.
//
//go:linkname deleteFallback internal/syscall/windows.TestDeleteatFallback
var deleteFallback bool

func init() { deleteFallback = true }

// isWineService replaces svc.IsWindowsService, which expects the service manager in session 0.
func isWineService() (bool, error) { return filepath.Base(os.Args[0]) == "service.exe", nil }
