//go:build linux

package main

import "testing"

// The commands of docs/deliver/run.md show what stands below them.
func TestInject(t *testing.T) {
	t.Parallel()
	runGuide(t, "deliver/run.md", `
stdout '^app has a password of 48 characters$'
stdout '^app 48$'
stdout '^Shop support$'
stdout '^migrating as app$'
stdout '^48 /dev/shm/app/PASSWORD$'
stdout '^user = app$'
`)
}
