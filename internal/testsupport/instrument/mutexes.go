package instrument

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// replaceMutexWaits makes a copy of the runtime in which virtual time passes while a goroutine
// waits for a mutex. TLS, gRPC and the logs hold mutexes while they wait for a network or a disk,
// which the simulation delays. Nothing changes outside a synctest bubble.
func replaceMutexWaits(dir string, replace map[string]string) error {
	path, source, err := standardSource("runtime", "runtime2.go")
	if err != nil {
		return err
	}
	const line = "var isIdleInSynctest = [len(waitReasonStrings)]bool{\n"
	if !strings.Contains(source, line) {
		return errors.New("the runtime of this Go version has no table isIdleInSynctest for the simulation to extend")
	}
	const waits = "\twaitReasonSyncMutexLock: true,\n\twaitReasonSyncRWMutexRLock: true,\n\twaitReasonSyncRWMutexLock: true,\n"
	replace[path] = filepath.Join(dir, "runtime2.go.txt")
	return os.WriteFile(replace[path], []byte(strings.Replace(source, line, line+waits, 1)), 0o600)
}

// standardSource reads a file of the standard library.
func standardSource(pkg, name string) (path, source string, err error) {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", "", err
	}
	path = filepath.Join(strings.TrimSpace(string(out)), "src", pkg, name)
	text, err := os.ReadFile(path)
	return path, string(text), err
}
