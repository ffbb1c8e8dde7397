package instrument

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// replaceClock makes a copy of package time whose Now is moved by the nanoseconds in a file that
// the process maps. Timers use the monotonic clock, which stays true, as when NTP sets the clock.
func replaceClock(dir string, replace map[string]string) error {
	original, source, err := standardSource("time", "time.go")
	if err != nil {
		return err
	}
	std := filepath.Dir(original)
	const line = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(source, line) {
		return fmt.Errorf("time.Now of this Go version is not the one that the clock of the tests replaces")
	}
	moved := strings.Replace(source, line, line+"\tsec, nsec = moved(sec, nsec)\n", 1)
	for name, text := range map[string]string{"time.go": moved, "moved_linux.go": movedSource} {
		path := filepath.Join(dir, name+".txt")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
		replace[filepath.Join(std, name)] = path
	}
	return nil
}

// ClockVariable names the file with the offset of the clock.
const ClockVariable = "CONCLAVE_E2E_CLOCK"

const movedSource = `package time

import (
	"syscall"
	"unsafe"
)

var offset = func() *int64 {
	path, ok := syscall.Getenv("` + ClockVariable + `")
	if !ok {
		return new(int64)
	}
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		panic("the clock file cannot be opened")
	}
	defer syscall.Close(fd)
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("the clock file cannot be mapped")
	}
	return (*int64)(unsafe.Pointer(&b[0]))
}()

func moved(sec int64, nsec int32) (int64, int32) {
	if offset == nil {
		return sec, nsec
	}
	n := int64(nsec) + *offset%1e9
	sec += *offset / 1e9
	if n < 0 {
		return sec - 1, int32(n + 1e9)
	}
	return sec + n/1e9, int32(n % 1e9)
}
`
