// Command comments wraps the comments of Go files. With -l it lists the files that it would change.
package main

import (
	"bytes"
	"fmt"
	"os"
)

func main() {
	files, list := os.Args[1:], false
	if len(files) > 0 && files[0] == "-l" {
		files, list = files[1:], true
	}
	for _, name := range files {
		if err := run(name, list); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
}

func run(name string, list bool) error {
	source, err := os.ReadFile(name) //nolint:gosec // the names are the caller's
	if err != nil {
		return err
	}
	wrapped, err := wrap(name, source)
	if err != nil || bytes.Equal(wrapped, source) {
		return err
	}
	if list {
		fmt.Fprintln(os.Stdout, name)
		return nil
	}
	return os.WriteFile(name, wrapped, 0o644) //nolint:gosec // sources are for everybody
}
