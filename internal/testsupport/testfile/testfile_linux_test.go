package testfile

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func TestProgramsRunWhileOthersStart(t *testing.T) {
	dir := t.TempDir()
	script := []byte("#!/bin/sh\nexit 0\n" + strings.Repeat("#\n", 1<<17))
	var writers sync.WaitGroup
	for writer := range 8 {
		writers.Go(func() {
			for n := range 50 {
				path := filepath.Join(dir, fmt.Sprint(writer, "-", n))
				err := Write(path, script, 0o700)
				if err == nil {
					err = exec.Command(path).Run()
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
}
