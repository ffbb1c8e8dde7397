//go:build linux

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/text/encoding/unicode"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// A byte-order mark became a part of passwords, and hid the first block of PEM files.
func TestFilesAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	windows := strings.NewReplacer("\n", "\r\n").Replace
	wide := func(order unicode.Endianness) func(string) string {
		return func(text string) string {
			saved, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(windows(text))
			return saved
		}
	}
	for name, form := range map[string]func(string) string{
		"CRLF": windows, "UTF-16LE": wide(unicode.LittleEndian), "UTF-16BE": wide(unicode.BigEndian),
		"BOM": func(text string) string { return "\ufeff" + text },
	} {
		t.Run(name, func(t *testing.T) {
			cluster := clienttest.Start(t, 1)
			testscript.Run(t, testscript.Params{
				Files: []string{"testdata/script/loss/saved.txtar"}, RequireExplicitExec: true,
				Setup: func(e *testscript.Env) error { return operatorHome(e, cluster) },
				Cmds: map[string]func(*testscript.TestScript, bool, []string){
					"save": func(s *testscript.TestScript, _ bool, files []string) {
						for _, file := range files {
							s.Check(os.WriteFile(s.MkAbs(file), []byte(form(s.ReadFile(file))), 0o600))
						}
					},
				},
			})
		})
	}
}
