//go:build linux && (amd64 || arm64)

// Command conclave-pkcs11 encrypts with an AES key in a PKCS#11 token, for the seal "pkcs11". It is
// a separate program because loading the vendor's library requires dynamic linking.
//
//	conclave-pkcs11 LIBRARY TOKEN-LABEL KEY-LABEL wrap|unwrap
//
// Standard input is a line with the PIN, followed by the data. A wrapped value is a 12-byte IV and
// the AES-GCM ciphertext with its 16-byte tag.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// The exit codes that seal/program and seal/pkcs11 evaluate, from sysexits.h.
const (
	exitUsage       = 64
	exitWrongKey    = 65
	exitWrongPIN    = 67
	exitUnavailable = 69
	exitDenied      = 77
)

// failure is an error with an exit code.
type failure struct {
	code int
	error
}

func fail(code int, format string, args ...any) error {
	return failure{code, fmt.Errorf(format, args...)}
}

func main() {
	runtime.LockOSThread() // the library is initialized for one thread
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		if f, ok := errors.AsType[failure](err); ok {
			os.Exit(f.code)
		}
		os.Exit(exitUnavailable)
	}
}

func run(args []string) error {
	if len(args) != 4 || args[3] != "wrap" && args[3] != "unwrap" {
		return fail(exitUsage, "usage: conclave-pkcs11 LIBRARY TOKEN-LABEL KEY-LABEL wrap|unwrap\nThe Conclave server runs this program for a seal of the type pkcs11.")
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("cannot disable core dumps: %w", err)
	}
	input, err := io.ReadAll(io.LimitReader(os.Stdin, 64<<10))
	if err != nil {
		return err
	}
	pin, data, _ := bytes.Cut(input, []byte("\n"))
	if len(pin) == 0 || len(data) == 0 {
		return fail(exitUsage, "standard input must be a line with the PIN, followed by the data")
	}
	m, err := load(args[0])
	if err != nil {
		return err
	}
	defer m.close()
	if err := m.login(args[1], pin); err != nil {
		return err
	}
	key, err := m.findKey(args[2])
	if err != nil {
		return err
	}
	operation := m.encrypt
	if args[3] == "unwrap" {
		operation = m.decrypt
	}
	output, err := operation(key, data)
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(output)
	return err
}
